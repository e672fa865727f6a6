package notify

import (
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/replication"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	circuitPage = "TidegateUpstreamFull"
	// These are loads of the fixture's circuit, in Gbit/s.
	fullLoad, usualLoad, noLoad = 10, 4, 0
)

// circuitFixture runs a leader with a transit circuit of 10 Gbit/s second by second, and records
// its pages as a pager would.
type circuitFixture struct {
	*fixture
	notifier *Notifier
	// interval is the time between two measurements of the load, and the period of each.
	interval time.Duration
	// instantaneous makes each measurement cover no period.
	instantaneous bool
	load          record.LinkLoad
	floods        []*pb.CircuitFlood // the result of the analysis of the flow samples
	// floodsUnknown is the reason why that analysis has no result.
	floodsUnknown string
	// sampled is true if the flow samples are timely, and overloaded if they show a full circuit.
	sampled, overloaded bool
	// pages lists each distinct combination of labels and start time that has paged.
	pages []Alert
}

// newCircuitFixture returns a fixture whose circuit, transit-a, has carried its usual load for ten
// seconds. The load is measured every five seconds. The circuit pages once it has been full for a
// total of 30 seconds within two minutes.
func newCircuitFixture(t *testing.T) *circuitFixture {
	t.Helper()
	w := &circuitFixture{fixture: newFixture(t), interval: 5 * time.Second}
	if err := w.Put(&policy.PutDocument{Document: &inventory.Upstream{Name: "transit-a", Capacity: 10e9 / 8}}); err != nil {
		t.Fatal(err)
	}
	w.useStore(w.store)
	w.run(usualLoad, 10)
	return w
}

// useStore continues with the given store and a new notifier, as after a restart or a failover.
func (w *circuitFixture) useStore(store *incident.Store) {
	w.store = store
	w.load = record.LinkLoad{}
	w.notifier = New(Config{Cluster: "lab", Node: "n1", Pages: "https://desk"},
		Deps{Cluster: w.Node("n1"), Unready: func() []string { return nil }, Traffic: store, Logger: slog.New(slog.DiscardHandler)})
}

// run lets the given number of seconds pass, during which the circuit carries the given load.
func (w *circuitFixture) run(gigabits float64, seconds int) {
	w.t.Helper()
	for range seconds {
		w.Advance(time.Second)
		if err := w.Put(); err != nil { // An empty entry advances the time of the state.
			w.t.Fatal(err)
		}
		s := w.State()
		now := s.At()
		if gigabits != noLoad && now.Sub(w.load.At) >= w.interval {
			w.load = record.LinkLoad{Upstream: "transit-a", Rate: flowspec.BytesPerSecond(gigabits * 1e9 / 8), At: now, Over: w.interval}
			if w.instantaneous {
				w.load.Over = 0
			}
		}
		u, _ := s.Upstream("transit-a")
		reading := incident.CircuitReading{Upstream: u, Load: w.load, Floods: w.floods, FloodsUnknown: w.floodsUnknown}
		if w.sampled && w.store.SuspectsCircuit(u) {
			reading.SampledUntil = now
			if w.overloaded {
				reading.Overloaded = []time.Time{now.Add(-time.Second)}
			}
		}
		w.store.ObserveCircuits(s, []incident.CircuitReading{reading}, now)
		w.store.Tick(s, true, now)
		w.notifier.evaluateAndSend(w.t.Context(), now)
		for _, a := range w.notifier.sent {
			same := func(b Alert) bool { return cmp.Equal(a.Labels, b.Labels) && a.StartsAt.Equal(b.StartsAt) }
			if a.IsPage() && !slices.ContainsFunc(w.pages, same) {
				w.pages = append(w.pages, a)
			}
		}
	}
}

// wantPaged checks the sorted names of all alerts that have paged so far.
func (w *circuitFixture) wantPaged(when string, want ...string) {
	w.t.Helper()
	var got []string
	for _, a := range w.pages {
		got = append(got, a.Labels["alertname"])
	}
	slices.Sort(got)
	if diff := cmp.Diff(want, got); diff != "" {
		w.t.Errorf("%s: pages so far (-want +got):\n%s", when, diff)
	}
}

// floodLinkAndCustomer reports floods that no rule stops on a link and on another customer.
func (w *circuitFixture) floodLinkAndCustomer() {
	w.sendSignal("link", "udp_flood", 4, attack.SignalStart, "100.64.0.2/32")
	w.sendSignal("web", "udp_flood", 4, attack.SignalStart, "198.51.100.10/32")
}

// TestFullCircuitPagesOnceForItsVictims checks that only the circuit pages, that the alerts of its
// victims join its thread, and that none of them advises a filter behind the circuit.
func TestFullCircuitPagesOnceForItsVictims(t *testing.T) {
	t.Parallel()
	w := newCircuitFixture(t)
	w.floodLinkAndCustomer()
	w.run(fullLoad, 25)
	// Nothing pages yet: the circuit must be full for 30 seconds, and its victims wait for it.
	w.wantPaged("after 25 seconds")
	w.run(fullLoad, 200)
	w.wantPaged("after 225 seconds", circuitPage)
	for _, a := range w.notifier.sent {
		name := a.Labels["alertname"]
		if name == Heartbeat {
			continue
		}
		if a.Labels[threadLabel] != "upstream transit-a" {
			t.Errorf("%s has thread %q, want \"upstream transit-a\"", name, a.Labels[threadLabel])
		}
		text := a.Annotations["summary"] + " " + a.Annotations["description"]
		namesRequest := name == "TidegateIncident" || strings.HasSuffix(text, "tidegate upstream request transit-a")
		if !namesRequest || strings.Contains(text, "on the routers") {
			t.Errorf("%s says %q, want it to advise the request and no filter on the routers", name, text)
		}
	}
	want := map[string]string{
		"alertname": circuitPage, "severity": "page", "cluster": "lab", "upstream": "transit-a", "incident": "upstream transit-a", "thread": "upstream transit-a",
		"since": w.pages[0].StartsAt.Format(time.RFC3339),
	}
	if diff := cmp.Diff(want, w.pages[0].Labels); diff != "" {
		t.Errorf("labels of the page (-want +got):\n%s", diff)
	}
	if link := "https://desk/incidents/" + w.store.CircuitIncidents()[0].GetId(); w.pages[0].Page != link {
		t.Errorf("the page links to %q, want %q", w.pages[0].Page, link)
	}
}

// TestVictimIncidentsPageUnlessTheirCircuitHasPaged checks that waiting for a circuit never
// silences an incident that needs a person.
func TestVictimIncidentsPageUnlessTheirCircuitHasPaged(t *testing.T) {
	t.Parallel()
	// These are the pages of the two victims of floodLinkAndCustomer. Each row says what the
	// circuit does after the floods begin.
	both := []string{"TidegateAttackNotMitigated", alertLinkAttacked}
	for name, row := range map[string]struct {
		after func(*circuitFixture)
		want  []string
	}{
		"the circuit has room": {func(w *circuitFixture) { w.run(usualLoad, 10) }, both},
		"no circuit is measured": {func(w *circuitFixture) {
			w.load = record.LinkLoad{}
			w.run(noLoad, 1)
		}, both},
		"the circuit is cleared before it pages": {func(w *circuitFixture) {
			w.run(fullLoad, 15)
			w.run(usualLoad, 21)
		}, both},
		"the circuit keeps filling too briefly to page": {func(w *circuitFixture) {
			w.interval = time.Second
			for range 7 {
				w.run(fullLoad, 1)
				w.run(usualLoad, 9)
			}
		}, both},
		"the circuit's page ends": {func(w *circuitFixture) {
			w.run(fullLoad, 30)
			w.run(usualLoad, 92)
		}, append(slices.Clone(both), circuitPage)},
	} {
		w := newCircuitFixture(t)
		w.floodLinkAndCustomer()
		row.after(w)
		w.wantPaged(name, row.want...)
	}
}

// TestUnrelatedAttackPagesWhileCircuitIsSaturated checks that a small attack pages by itself if
// ordinary traffic or a flood of another kind fills the circuit.
func TestUnrelatedAttackPagesWhileCircuitIsSaturated(t *testing.T) {
	t.Parallel()
	for name, floods := range map[string][]*pb.CircuitFlood{
		"a peak":        nil,
		"another flood": {{Owner: "unassigned", Vector: "ntp_amplification", Targets: []string{"192.0.2.128/25"}, BitsPerSecond: 8e9}},
	} {
		w := newCircuitFixture(t)
		w.floods = floods
		w.run(fullLoad, 30)
		w.sendSignal("a", "gre_flood", 0.2, attack.SignalStart, "198.51.100.10/32")
		w.run(fullLoad, 10)
		w.wantPaged(name, "TidegateAttackNotMitigated", circuitPage)
	}
}

// TestOneVictimPagesWhileCircuitLoadIsPending checks that only one of several large attacks pages
// while a slow measurement of the circuit is outstanding.
func TestOneVictimPagesWhileCircuitLoadIsPending(t *testing.T) {
	t.Parallel()
	w := newCircuitFixture(t)
	w.interval = 25 * time.Second
	w.floodLinkAndCustomer()
	w.run(fullLoad, 10)
	if len(w.pages) != 1 {
		t.Errorf("pages after 10 seconds = %v, want one", w.pages)
	}
	w.run(fullLoad, 60)
	if len(w.pages) != 2 || w.pages[1].Labels["alertname"] != circuitPage {
		t.Errorf("pages after 70 seconds = %v, want only the circuit's in addition", w.pages)
	}
}

// TestVictimPagesBeforeNextCircuitLoadAverage checks that one victim pages after a minute if
// the circuit cannot page before its next five-minute mean.
func TestVictimPagesBeforeNextCircuitLoadAverage(t *testing.T) {
	t.Parallel()
	w := newCircuitFixture(t)
	u := &inventory.Upstream{Name: "transit-a", Capacity: 10e9 / 8, Communities: []string{"65535:666"}}
	if err := w.Put(&policy.PutDocument{Document: u}); err != nil {
		t.Fatal(err)
	}
	w.interval = 5 * time.Minute
	w.load = record.LinkLoad{}
	w.floodLinkAndCustomer()
	w.run(fullLoad, 55)
	w.wantPaged("after 55 seconds")
	w.run(fullLoad, 20)
	if len(w.pages) != 1 {
		t.Errorf("pages after 75 seconds = %v, want one", w.pages)
	}
}

// TestCircuitPageSurvivesRestartAndFailover checks that a node without a measurement of its own
// continues the page of a circuit unchanged, and that the victims do not page either.
func TestCircuitPageSurvivesRestartAndFailover(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"restart", "failover"} {
		w := newCircuitFixture(t)
		w.floodLinkAndCustomer()
		w.run(fullLoad, 40)
		id := w.store.CircuitIncidents()[0].GetId()
		// The new store is filled from the saved entries (restart) or by replication (failover).
		s, next := w.State(), incident.New(incident.Config{})
		if how == "restart" {
			for _, entry := range w.store.CollectUnsavedEntries(true) {
				next.MergeSavedEntry(entry, s.At())
			}
		} else {
			var update incident.Update
			for _, message := range replication.Encode(w.store.RecordStep(s, nil, s.At())) {
				if err := replication.Decode(&update, message); err != nil {
					t.Fatal(err)
				}
			}
			next.Apply(s, update)
			next.Tick(s, false, s.At())
		}
		w.useStore(next)
		w.floodLinkAndCustomer()
		for _, load := range []float64{noLoad, fullLoad} {
			w.run(load, 60)
			if _, firing := w.notifier.sent[w.pages[0].fingerprint()]; !firing {
				t.Errorf("after the %s, with a load of %g Gbit/s: the page does not fire, want it to", how, load)
			}
		}
		w.wantPaged("after the "+how, circuitPage)
		if got := w.store.CircuitIncidents()[0].GetId(); got != id {
			t.Errorf("incident ID after the %s = %s, want %s", how, got, id)
		}
	}
}

// TestFloodOnAlreadyPagingCircuitPagesAgain checks that each lasting flood on a circuit that
// ordinary traffic has filled pages once with the request, and that a brief one does not. No page
// resolves while the circuit is full.
func TestFloodOnAlreadyPagingCircuitPagesAgain(t *testing.T) {
	t.Parallel()
	flood := []*pb.CircuitFlood{{Owner: "backbone", Vector: "ntp_amplification", Targets: []string{"192.0.2.9/32"}, BitsPerSecond: 8e9}}
	w := newCircuitFixture(t)
	// The circuit is full in every step. The last column is the number of pages so far.
	for _, step := range []struct {
		name           string
		floods         []*pb.CircuitFlood
		seconds, pages int
	}{
		{"the peak", nil, 60, 1},
		{"a brief flood", flood, 20, 1},
		{"more of the peak", nil, 130, 1},
		{"a lasting flood", flood, 30, 2},
		{"a pause", nil, 60, 2},
		{"the same flood", flood, 60, 2},
		{"the peak alone again", nil, 130, 2},
		{"a new flood", flood, 30, 3},
	} {
		w.floods = step.floods
		w.run(fullLoad, step.seconds)
		if len(w.pages) != step.pages {
			t.Fatalf("pages after %s = %v, want %d", step.name, w.pages, step.pages)
		}
	}
	if got := w.pages[1]; got.fingerprint() == w.pages[0].fingerprint() || !strings.HasSuffix(got.Annotations["description"], "upstream request transit-a") {
		t.Errorf("the second page is %v, want new labels and the command for the request", got)
	}
	// The three pages fire until the circuit recovers. When it fills again, there is one new page.
	for _, step := range []struct {
		gigabits float64
		firing   int
	}{{fullLoad, 3}, {usualLoad, 0}, {fullLoad, 1}} {
		w.run(step.gigabits, 130)
		firing := slices.DeleteFunc(slices.Collect(maps.Values(w.notifier.sent)), func(a Alert) bool { return !a.IsPage() })
		if len(firing) != step.firing {
			t.Errorf("firing pages after a load of %g Gbit/s = %v, want %d", step.gigabits, firing, step.firing)
		}
	}
}

// TestRepeatedPageReachesPagerDuty checks that the shipped Alertmanager configuration groups pages by
// the label that distinguishes a repeated page. PagerDuty does not call again for an open group.
func TestRepeatedPageReachesPagerDuty(t *testing.T) {
	t.Parallel()
	config, err := os.ReadFile("../../cmd/packaging/monitoring/alertmanager.yml")
	if err != nil {
		t.Fatal(err)
	}
	got := regexp.MustCompile(`(?s)receiver: on-call\n.*?\]`).FindString(string(config))
	if want := "group_by: [cluster, thread, job, since]"; !strings.HasSuffix(got, want) {
		t.Errorf("the route of the pages begins with %q, want it to have %q", got, want)
	}
}

// TestSlowLoadPollingCausesAtMostThreePages checks that ten victims and their circuit page at most
// three times, for several intervals of the load and sizes of the reported attacks.
func TestSlowLoadPollingCausesAtMostThreePages(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		seconds       int
		instantaneous bool
		gigabits      float64 // of each attack
	}{{30, false, 0.2}, {31, true, 0.8}, {60, false, 0.8}, {60, true, 0.2}} {
		w := newCircuitFixture(t)
		u := &inventory.Upstream{Name: "transit-a", Capacity: 10e9 / 8, Communities: []string{"65535:666"}}
		if err := w.Put(&policy.PutDocument{Document: u}); err != nil {
			t.Fatal(err)
		}
		w.interval = time.Duration(row.seconds) * time.Second
		w.instantaneous = row.instantaneous
		w.run(usualLoad, 2*row.seconds)
		flood := &pb.CircuitFlood{Owner: "customer", Vector: "udp_flood", Targets: []string{"198.18.0.0/16"}, BitsPerSecond: 8e9}
		for i := range 10 {
			c := &inventory.Customer{ID: inventory.CustomerID(fmt.Sprint("school-", i)), Official: []netip.Prefix{netip.MustParsePrefix(fmt.Sprintf("198.18.%d.0/24", i))}}
			if err := w.Put(&policy.PutDocument{Document: c}); err != nil {
				t.Fatal(err)
			}
			w.sendSignal(string(c.ID), "udp_flood", row.gigabits, attack.SignalStart, fmt.Sprintf("198.18.%d.10/32", i))
		}
		w.run(fullLoad, 10)
		if len(w.pages) == 0 {
			t.Errorf("%+v: no page after 10 seconds, want at least one", row)
		}
		// The samples are analysed only once the circuit is known to be full.
		w.floodsUnknown = "the samples have not been analysed yet"
		w.run(fullLoad, row.seconds-5)
		w.floodsUnknown = ""
		w.floods = []*pb.CircuitFlood{flood}
		w.run(fullLoad, 2*row.seconds)
		if n := len(w.pages); n == 0 || n > 3 || w.pages[n-1].Labels["alertname"] != circuitPage {
			t.Errorf("%+v: got %d pages, want at most three, and the circuit's last: %v", row, n, w.pages)
		}
	}
}

// TestVictimsPagePromptlyIfSamplesShowSpareCapacity checks that all victims page within ten seconds
// if the flow samples show room, although the next measurement is a minute away.
func TestVictimsPagePromptlyIfSamplesShowSpareCapacity(t *testing.T) {
	t.Parallel()
	w := newCircuitFixture(t)
	w.interval = time.Minute
	// The samples are timely and, because w.overloaded stays false, show no full circuit.
	w.sampled = true
	w.floodLinkAndCustomer()
	w.run(usualLoad, 10)
	w.wantPaged("after 10 seconds", "TidegateAttackNotMitigated", alertLinkAttacked)
}

// TestPulsesPageOnceAlthoughMeanLoadIsBelowCapacity checks that only the circuit pages, and advises
// the request, if pulses fill it for three seconds in eight and no measurement shows that.
func TestPulsesPageOnceAlthoughMeanLoadIsBelowCapacity(t *testing.T) {
	t.Parallel()
	w := newCircuitFixture(t)
	w.interval = time.Minute
	w.sampled = true
	w.floods = []*pb.CircuitFlood{{Owner: "customer", Vector: "udp_flood", Targets: []string{"100.64.0.2/32", "198.51.100.10/32"}, BitsPerSecond: 3e9}}
	w.floodLinkAndCustomer()
	for second := range 120 {
		w.overloaded = second%8 < 3
		// The mean of three seconds at 10 Gbit/s and five at 4 Gbit/s is about 6.3 Gbit/s.
		w.run(6.3, 1)
	}
	w.wantPaged("after two minutes", circuitPage)
	for _, page := range w.pages {
		if text := page.Annotations["summary"] + page.Annotations["description"]; !regexp.MustCompile("is full according.*request transit-a$").MatchString(text) {
			t.Errorf("the page says %q, want it to name the flow samples and the request", text)
		}
	}
}

// TestFirstCircuitPageIsTheSameOnEveryLeader checks that a new leader which has not learned of the
// first page sends the same alert, and that a page after the circuit has recovered is a new one.
func TestFirstCircuitPageIsTheSameOnEveryLeader(t *testing.T) {
	t.Parallel()
	w := newCircuitFixture(t)
	w.run(fullLoad, 25)
	w.wantPaged("before the last replication")
	// The next leader receives its last update before the circuit has been full for 30 seconds.
	s, next := w.State(), incident.New(incident.Config{})
	next.Apply(s, w.store.RecordStep(s, nil, s.At()))
	next.Tick(s, false, s.At())
	w.run(fullLoad, 7)
	w.wantPaged("before the failover", circuitPage)
	w.useStore(next)
	w.run(fullLoad, 40)
	w.wantPaged("after the failover", circuitPage)
	if _, firing := w.notifier.sent[w.pages[0].fingerprint()]; !firing {
		t.Errorf("alerts after the failover = %v, want the first page among them", w.notifier.sent)
	}
	// The circuit recovers and then fills again.
	w.run(usualLoad, 130)
	w.run(fullLoad, 40)
	w.wantPaged("after the circuit has filled again", circuitPage, circuitPage)
}
