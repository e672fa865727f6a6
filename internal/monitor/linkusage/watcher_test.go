package linkusage

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/flowstest"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	ledger "github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/record"
)

// fixture is a fake cluster with a flow store, a Watcher on node n1, and two customers with one
// link each. The school sends traffic from its link address, and the library does not.
type fixture struct {
	t *testing.T
	*apitest.Cluster
	node               *apitest.Controller
	store              flowstest.Store
	watcher            *Watcher
	until              time.Time // time up to which the store has flows
	relapse            time.Time // if not zero, the library also sends from this time on
	numberedInterfaces bool      // flows have interface numbers instead of names
}

var school, library = netip.MustParsePrefix("198.18.0.0/31"), netip.MustParsePrefix("198.18.0.2/31")

func customers(without ...inventory.CustomerID) []inventory.Document {
	var docs []inventory.Document
	for id, p := range map[inventory.CustomerID]netip.Prefix{"school": school, "library": library} {
		if slices.Contains(without, id) {
			continue
		}
		space := netip.PrefixFrom(netip.AddrFrom4([4]byte{203, 0, 113, p.Addr().As4()[3] << 6}), 26)
		docs = append(docs, &inventory.Customer{ID: id, Name: string(id), Official: []netip.Prefix{space}, Links: []inventory.Link{{Prefix: p, PE: "pe1", Interface: string(id)}}})
	}
	return docs
}

func newFixture(t *testing.T, without ...inventory.CustomerID) *fixture {
	t.Helper()
	now := time.Now().UTC()
	w := &fixture{t: t, Cluster: apitest.NewCluster(now, controller.Member{ID: "n1"}, controller.Member{ID: "n2"}), until: now.Add(-20 * 24 * time.Hour)}
	w.write(&decide.FinalizeRequest{Level: policy.LevelMax})
	w.write(&decide.ApplyRequest{Documents: customers(without...)})
	var err error
	w.node = w.Node("n1")
	if w.watcher, err = New(Deps{Node: "n1", Cluster: w.node, Store: &w.store, Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry()}); err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *fixture) write(r decide.Request) {
	w.t.Helper()
	out, err := w.Node("n1").Write(w.t.Context(), controller.Command{By: "operator/ann", Reason: "test", Request: r})
	if err != nil || out.Decision.Verdict.Kind == record.Refused {
		w.t.Fatalf("Write(%T) = %+v, %v; want an accepted request", r, out.Decision, err)
	}
}

// run runs the watcher in the background until the test ends.
func (w *fixture) run() {
	ctx, cancel := context.WithCancel(w.t.Context())
	ended := make(chan error)
	go func() { ended <- w.watcher.Run(ctx) }()
	w.t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			w.t.Error(err)
		}
	})
}

// storeFlows adds the flows of each complete hour up to now to the store.
func (w *fixture) storeFlows() {
	for ; w.until.Before(time.Now().Add(-time.Hour + time.Second)); w.until = w.until.Add(time.Hour) {
		row := flow.Row{
			Time: w.until, Destination: netip.MustParseAddr("192.0.2.1"), Protocol: tcp, SourcePort: 50000, DestinationPort: 443,
			Exporter: "pe1", Bytes: 1e9, Packets: 2e6, Samples: 2000, Rate: 1000,
		}
		for i, id := range []string{"school", "library"} {
			row.Input, row.Source = id, netip.AddrFrom4([4]byte{203, 0, 113, byte(i<<7) + 1})
			if w.numberedInterfaces {
				row.Input = []string{"512", "513"}[i]
			}
			w.store.Add(row)
			bfd := row
			bfd.Source, bfd.Protocol, bfd.DestinationPort, bfd.Bytes, bfd.Packets, bfd.Samples = netip.AddrFrom4([4]byte{198, 18, 0, byte(i<<1) + 1}), udp, 3784, 1e6, 15000, 15
			w.store.Add(bfd)
			if id == "school" || !w.relapse.IsZero() && !w.until.Before(w.relapse) {
				row.Source = netip.AddrFrom4([4]byte{198, 18, 0, byte(i<<1) + 1})
				w.store.Add(row)
			}
		}
	}
}

// advanceHours advances the time hour by hour, storing flows before each step, and then waits until
// the watcher is idle.
func (w *fixture) advanceHours(hours int) {
	w.t.Helper()
	for range hours {
		w.storeFlows()
		time.Sleep(time.Hour)
		w.Advance(time.Hour)
	}
	synctest.Wait()
}

// stages returns the ledger stages of the school's link and the library's link.
func (w *fixture) stages() [2]ledger.Stage {
	w.t.Helper()
	var out [2]ledger.Stage
	for i, p := range []netip.Prefix{school, library} {
		if r, ok := w.State().Ledger().Record(p); ok {
			out[i] = w.State().Ledger().Find(r).Stage
		}
	}
	return out
}

// wantLedger checks the number of classified days in the ledger, and the stages of the two links.
func (w *fixture) wantLedger(judged int, school, library ledger.Stage) {
	w.t.Helper()
	days := 0
	for _, s := range w.State().Ledger().Judged() {
		days += int(s.To-s.From) + 1
	}
	if days != judged {
		w.t.Errorf("ledger has %d classified days, want %d", days, judged)
	}
	if diff := cmp.Diff([2]ledger.Stage{school, library}, w.stages()); diff != "" {
		w.t.Errorf("stages of the school and the library (-want +got):\n%s", diff)
	}
}

// TestWatcherBackfillsDaysAndDetectsRenewedLinkUse checks that the watcher first classifies the
// maxCatchUpDays days before it started, and then each new day. It must detect that a clean link
// sends again without waiting for the end of the day.
func TestWatcherBackfillsDaysAndDetectsRenewedLinkUse(t *testing.T) {
	t.Run("names", func(t *testing.T) { faketime.Test(t, func(t *testing.T) { testWatcher(t, false) }) })
	t.Run("numbers", func(t *testing.T) { faketime.Test(t, func(t *testing.T) { testWatcher(t, true) }) })
}

// testWatcher runs the test with interface numbers or interface names in the flows.
func testWatcher(t *testing.T, numbers bool) {
	w := newFixture(t)
	w.numberedInterfaces = numbers
	w.storeFlows()
	w.run()
	w.advanceHours(12)
	w.wantLedger(maxCatchUpDays, ledger.StageSending, ledger.StageClean)
	// The library starts to send from its link address.
	w.relapse = time.Now()
	w.advanceHours(2) // one hour of traffic, and the delay until that hour is queried
	w.wantLedger(maxCatchUpDays, ledger.StageSending, ledger.StageSending)
	// The first day ends, and is added to the ledger.
	w.advanceHours(12)
	w.wantLedger(maxCatchUpDays+1, ledger.StageSending, ledger.StageSending)
	if p := w.watcher.Problem(); p != "" {
		t.Errorf("Problem() = %q, want none", p)
	}
}

// TestWatcherRecoversFromStoreFailure checks that the watcher reports a problem and classifies no
// day while the flow store fails, and catches up once the store works again.
func TestWatcherRecoversFromStoreFailure(t *testing.T) {
	tests := []struct {
		name  string
		spoil func(w *fixture)
		want  string // substring of Problem()
	}{
		{"refuses", func(w *fixture) { w.store.Fail(errors.New("wrong password")) }, "wrong password"},
		{"hangs", func(w *fixture) { w.store.Hang(true) }, "deadline exceeded"},
		{"does not record addresses", func(w *fixture) { w.store.OmitColumns(flow.Source) }, "does not record addresses"},
		{"has no flows", func(w *fixture) { w.store.Fail(flow.ErrNoFlows) }, "no flows"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				w := newFixture(t)
				w.storeFlows()
				tt.spoil(w)
				w.run()
				w.advanceHours(3)
				w.wantLedger(0, "", "")
				if p := w.watcher.Problem(); !strings.Contains(p, tt.want) {
					t.Errorf("Problem() = %q, want it to contain %q", p, tt.want)
				}
				w.store.Fail(nil)
				w.store.Hang(false)
				w.store.OmitColumns()
				w.advanceHours(2)
				w.wantLedger(maxCatchUpDays, ledger.StageSending, ledger.StageClean)
				if p := w.watcher.Problem(); p != "" {
					t.Errorf("after the store recovered: Problem() = %q, want none", p)
				}
			})
		})
	}
}

// TestWatcherRecordsNothingUnlessLeader checks that a follower sends no queries, and that a leader
// that is cut off from the other nodes queries the store but writes nothing to the ledger.
func TestWatcherRecordsNothingUnlessLeader(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.Lead("n2")
		w.run()
		w.advanceHours(2)
		if n := len(w.store.Queries()); n > 0 {
			t.Errorf("follower sent %d queries, want 0", n)
		}
		w.node.Cut.Store(true)
		w.Lead("n1")
		w.advanceHours(2)
		if len(w.store.Queries()) == 0 {
			t.Error("leader sent 0 queries, want at least 1")
		}
		w.wantLedger(0, "", "")
	})
}

// faultyStore fails with err for every query whose period includes the time at.
type faultyStore struct {
	flow.Store
	at  time.Time
	err error
}

func (s faultyStore) Sum(ctx context.Context, q flow.SumQuery) (*flow.SumResult, error) {
	if !s.at.Before(q.From) && s.at.Before(q.To) {
		return nil, s.err
	}
	return s.Store.Sum(ctx, q)
}

// TestFailingHourDoesNotBlockOtherDays checks that the watcher reports an hour whose queries fail,
// and still classifies the other days. The day with that hour is recorded too if the cause is a
// damaged flow file, but not if it is another error.
func TestFailingHourDoesNotBlockOtherDays(t *testing.T) {
	for err, judged := range map[error]int{flow.ErrDamaged: maxCatchUpDays, errors.New("out of memory"): maxCatchUpDays - 1} {
		faketime.Test(t, func(t *testing.T) {
			w := newFixture(t)
			w.advanceHours(5)
			w.storeFlows()
			w.watcher.querier.store = faultyStore{&w.store, time.Now().AddDate(0, 0, -10), err}
			w.run()
			synctest.Wait()
			w.wantLedger(judged, ledger.StageSending, ledger.StageClean)
			if p := w.watcher.Problem(); !strings.Contains(p, err.Error()) {
				t.Errorf("Problem() = %q, want it to contain %q", p, err)
			}
		})
	}
}

// TestWatcherStartsWithoutFlowHistory checks that, with a store that has no earlier flows, the
// watcher registers its queries at once, reports when the first verdict is due, and detects a
// sending link before the first day has ended.
func TestWatcherStartsWithoutFlowHistory(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.Advance(5 * time.Hour)
		time.Sleep(5 * time.Hour)
		w.until = time.Now()
		w.run()
		synctest.Wait()
		if !slices.ContainsFunc(w.store.Queries(), func(q flow.SumQuery) bool { return slices.Contains(q.By, flow.Source) }) {
			t.Error("after the start: got no query grouped by source address, want one")
		}
		if p := w.watcher.Problem(); !strings.Contains(p, "due on 2000-01-02 at 00:10 UTC") {
			t.Errorf("Problem() = %q, want it to contain \"due on 2000-01-02 at 00:10 UTC\"", p)
		}
		w.advanceHours(2)
		w.wantLedger(0, ledger.StageSending, "")
	})
}

// TestAddedLinkGetsHistory checks that a link that is added to the inventory later is also
// classified for the preceding days.
func TestAddedLinkGetsHistory(t *testing.T) {
	for _, id := range []inventory.CustomerID{"school", "library"} {
		faketime.Test(t, func(t *testing.T) {
			// The inventory lacks the customer id at first.
			w := newFixture(t, id)
			w.storeFlows()
			w.run()
			w.advanceHours(3)
			w.write(&decide.ApplyRequest{Documents: customers()})
			w.advanceHours(1)
			w.wantLedger(maxCatchUpDays, ledger.StageSending, ledger.StageClean)
			if r, _ := w.State().Ledger().Record(school); len(r.Sent) < maxCatchUpDays || len(r.Gaps) > 0 {
				t.Errorf("after adding %s: record of the school's link = %+v, want at least %d entries in Sent and no gaps", id, r, maxCatchUpDays)
			}
		})
	}
}
