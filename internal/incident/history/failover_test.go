package history

import (
	"context"
	"encoding/csv"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/report"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// reader serves a node's history to package report, as the API does.
type reader struct {
	pb.ClusterServiceClient
	pb.IncidentServiceClient
	h *History
}

func (reader) Status(context.Context, *pb.StatusRequest, ...grpc.CallOption) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{}, nil
}

func (r reader) ListIncidents(context.Context, *pb.ListIncidentsRequest, ...grpc.CallOption) (*pb.ListIncidentsResponse, error) {
	out := &pb.ListIncidentsResponse{}
	for _, in := range r.h.List(Filter{}, math.MaxInt) {
		out.Incidents = append(out.Incidents, incident.ForDisplay(in))
	}
	return out, nil
}

// figures formats an incident's ID, start, end, peak, outcome and harm like the cells of a CSV report.
func figures(id string, began, ended time.Time, peak float64, result string, harmed, unknown time.Duration) string {
	end := ""
	if !ended.IsZero() {
		end = ended.Format(time.DateTime)
	}
	return fmt.Sprintf("%s,%s,%s,%.0f,%s,%.0f,%.0f", id, began.Format(time.DateTime), end, peak, result, harmed.Seconds(), unknown.Seconds())
}

func figuresOf(in *pb.Incident) string {
	in = incident.ForDisplay(in)
	return figures(in.GetId(), in.GetBegan().AsTime(), incident.TimeFrom(in.GetEnded()), in.GetPeakBitsPerSecond(), incident.Outcome(in),
		in.GetHarmedFor().AsDuration(), in.GetUnknownFor().AsDuration())
}

// checkViews checks that a node shows the same figures in the list, on the pages, in the report and
// in its CSV, and that each chart contains its peak. It returns the figures.
func (c *cluster) checkViews(h *History) []string {
	c.t.Helper()
	views := map[string][]string{}
	for _, listed := range h.List(Filter{}, math.MaxInt) {
		page := h.Incident(listed.GetId(), false)
		views["list"] = append(views["list"], figuresOf(listed))
		views["page"] = append(views["page"], figuresOf(page))
		isPeak := func(p *pb.TrafficPoint) bool { return float32(p.GetArrives()) >= float32(page.GetPeakBitsPerSecond()) }
		if page.GetPeakBitsPerSecond() > 0 && !slices.ContainsFunc(page.GetTraffic().GetPoints(), isPeak) {
			c.t.Fatalf("at %s: the chart of %s lacks its peak: %v", c.now, figuresOf(page), page.GetTraffic())
		}
	}
	r, err := report.Collect(c.t.Context(), report.API{Cluster: reader{}, Incidents: reader{h: h}}, report.Query{OverviewOnly: true}, c.now)
	must(c.t, err)
	minutes := func(m *float64) time.Duration { return time.Duration(*m * float64(time.Minute)) }
	for _, in := range r.Incidents {
		var ended time.Time
		if in.Ended != nil {
			ended = *in.Ended
		}
		var peak float64
		if in.Peak != nil {
			peak = *in.Peak
		}
		views["report"] = append(views["report"], figures(in.ID, in.Began, ended, peak, in.Result, minutes(in.HarmMinutes), minutes(in.UnknownMinutes)))
	}
	var b strings.Builder
	must(c.t, r.Write(&b, report.CSV))
	rows, err := csv.NewReader(strings.NewReader(b.String())).ReadAll()
	must(c.t, err)
	for _, row := range rows[1:] {
		if row[7] == "" {
			row[7] = "0" // The peak is unknown.
		}
		views["CSV"] = append(views["CSV"], strings.Join([]string{row[0], row[5], row[6], row[7], row[12], row[13], row[14]}, ","))
	}
	want := slices.Sorted(slices.Values(views["list"]))
	for _, name := range []string{"page", "report", "CSV"} {
		if got := slices.Sorted(slices.Values(views[name])); !slices.Equal(got, want) {
			c.t.Fatalf("at %s: the %s has %q, want the list's %q", c.now, name, got, want)
		}
	}
	return want
}

// failoverCustomers is the number of attacked customers. The attacks on every second one are mitigated.
const failoverCustomers = 4

// failovers is a cluster with a policy state, a leader and attacks.
type failovers struct {
	*cluster
	raft   *apitest.Cluster
	leader int
	seq    uint64
	// seen holds the events that a follower has shown, by customer.
	seen map[string][]string
}

func newFailovers(t *testing.T, seed uint64) *failovers {
	f := &failovers{cluster: newCluster(t, seed), raft: apitest.NewCluster(today, controller.Member{ID: "n"}), seen: map[string][]string{}}
	documents := []inventory.Document{&inventory.Policy{
		Name: "dns", Vectors: []attack.Vector{attack.VectorDNSAmplification}, Action: attack.Action{Kind: attack.Discard}, Lifetime: time.Hour,
	}, &inventory.Router{
		Name: "edge1", Address: netip.MustParseAddr("192.0.2.1"), ASN: 65010, Group: "edge", Families: []flowspec.Family{flowspec.IPv4},
		Validation: inventory.ValidationDisabled, Profile: "gobgp", MaxPrefix: 1000,
	}}
	for i := range failoverCustomers {
		documents = append(documents, &inventory.Customer{
			ID: inventory.CustomerID(fmt.Sprint("c", i)), Official: incident.ParsePrefixes([]string{fmt.Sprintf("198.18.%d.0/24", i)}),
		})
	}
	_, err := f.raft.Node("n").Write(t.Context(), controller.Command{By: "admin/a", Reason: "test", Request: &decide.ApplyRequest{Documents: documents}})
	must(t, err)
	return f
}

func (f *failovers) store(i int) *incident.Store { return f.nodes[i].deps.Incidents }

// signal reports the attack on a customer to the leader, with a random rate.
func (f *failovers) signal(customer int, kind attack.SignalKind) {
	f.seq++
	s := attack.Signal{
		Source: "d", AttackID: fmt.Sprint(customer), Seq: f.seq, Kind: kind, Confidence: 1, BitsPerSecond: float64(1+f.IntN(900)) * 1e8,
		Vector:  []attack.Vector{attack.VectorDNSAmplification, attack.VectorUDPFlood}[customer%2],
		Targets: incident.ParsePrefixes([]string{fmt.Sprintf("198.18.%d.1/32", customer)}),
	}
	verdicts, err := f.raft.Node("n").Report(f.t.Context(), "detector/d", []attack.Signal{s})
	must(f.t, err)
	if mitigated := verdicts[0].Mitigation != 0; kind != attack.SignalEnd && mitigated != (customer%2 == 0) {
		f.t.Fatalf("verdict for customer %d = %+v, want a mitigation only for even customers", customer, verdicts[0])
	}
	f.store(f.leader).Add(f.raft.State(), &s, verdicts[0], f.now, incident.Facts{})
}

// share sends the leader's update to its followers. Each misses it with the given probability.
func (f *failovers) share(s *policy.State, loss float64) {
	leader := f.store(f.leader)
	update := leader.Changes(f.now)
	if f.now.Equal(f.now.Truncate(incident.Step)) {
		update = leader.RecordStep(s, nil, f.now)
	}
	update.From = fmt.Sprint(f.leader)
	update.Records = leader.RecordsForFollowers(update.Full, f.now)
	for i := range f.nodes {
		if i != f.leader && i != f.isolated && f.Float64() >= loss {
			f.store(i).Apply(s, update)
		}
	}
}

// step runs one second. If kill is true, the leader fails after it has saved its tick and before it
// has shared it, and stays cut off until the caller says otherwise.
func (f *failovers) step(loss float64, kill bool) {
	s := f.raft.State()
	f.store(f.leader).Tick(s, true, f.now)
	if kill {
		f.nodes[f.leader].Save(false)
		f.restart(f.leader, func(*History) error { return nil })
		f.isolated = f.leader
		f.leader = (f.leader + 1 + f.IntN(2)) % len(f.nodes)
	} else {
		f.share(s, loss)
	}
	if f.now.Second()%4 == 0 {
		f.nodes[f.leader].reconcileIncidents(s)
		for _, h := range f.nodes {
			h.Save(f.now.Second() == 0)
		}
		for pair := range 9 {
			f.pull(pair/3, pair%3)
		}
	}
	for i := range f.nodes {
		if i != f.leader {
			f.store(i).Tick(s, false, f.now)
		}
	}
	f.now = f.now.Add(time.Second)
	f.raft.Advance(time.Second)
}

// facts returns the kinds of the events of the incidents that a node shows, by customer.
func facts(h *History) map[string][]string {
	out := map[string][]string{}
	for _, in := range allIncidents(h) {
		for _, e := range in.GetTimeline() {
			// The same attack or need is shown once, even if two leaders have logged it.
			fact := e.GetWhat() + " " + e.GetMitigation()
			out[in.GetCustomer()] = append(out[in.GetCustomer()], fact)
		}
	}
	return out
}

// TestPropertyOneRecordAcrossLeaderChanges kills leaders just after they have opened an incident, and
// loses some updates. Each attack must end up as one incident with all events and marks, whose figures
// are the same on every node and in every view.
func TestPropertyOneRecordAcrossLeaderChanges(t *testing.T) {
	seeds := uint64(20)
	if testing.Short() {
		seeds = 3
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { newFailovers(t, seed).run() })
	}
}

func (f *failovers) run() {
	// play runs some seconds in which the attacks on the first customers are reported.
	play := func(customers, seconds int, loss float64) {
		for range seconds {
			if customer := f.IntN(8); customer < customers {
				f.signal(customer, attack.SignalUpdate)
			}
			f.step(loss, false)
		}
	}
	first := f.IntN(2)
	for customer := range failoverCustomers {
		f.signal(customer, attack.SignalStart)
		if customer%2 == first {
			f.store(f.leader).SetHarms([]*pb.Harm{{Customer: fmt.Sprint("c", customer), Since: timestamppb.New(f.now)}})
		}
		play(customer+1, f.IntN(2)*f.IntN(12), 0.3)
		for name, events := range facts(f.nodes[(f.leader+1)%len(f.nodes)]) {
			f.seen[name] = append(f.seen[name], events...)
		}
		f.step(0.3, true)
		play(0, f.IntN(4), 0.3)
		f.signal(customer, attack.SignalUpdate)
		play(customer+1, 4+f.IntN(12), 0.3)
		f.isolated = -1 // The former leader returns with its history.
		play(customer+1, 20, 0)
		for _, h := range f.nodes {
			if got := f.checkViews(h); len(got) != customer+1 {
				f.t.Fatalf("at %s: a node lists %q, want %d incidents", f.now, got, customer+1)
			}
		}
	}

	marked := f.store(f.leader).Snapshot()[0].GetId()
	must(f.t, f.nodes[f.leader].Mark(marked, &pb.IncidentMark{NotAnAttack: true, At: timestamppb.New(f.now)}))
	f.step(0, false)
	f.step(0, true)
	f.store(f.leader).SetHarms(nil)
	for customer := range failoverCustomers {
		f.signal(customer, attack.SignalEnd)
	}
	play(0, 10, 0)
	if in := f.nodes[f.leader].Incident(marked, false); !in.GetMark().GetNotAnAttack() {
		f.t.Errorf("the new leader's incident = %v, want it marked", in)
	}
	f.isolated = -1
	play(0, 20, 0)
	want := f.checkViews(f.nodes[f.leader])
	for i, h := range f.nodes {
		if got := f.checkViews(h); !slices.Equal(got, want) || len(got) != failoverCustomers {
			f.t.Errorf("node %d lists %q, want the leader's %q with %d incidents", i, got, want, failoverCustomers)
		}
		shown := facts(h)
		for customer, events := range f.seen {
			for _, e := range events {
				if !slices.Contains(shown[customer], e) {
					f.t.Errorf("node %d has the events %q for %s, want %q among them", i, shown[customer], customer, e)
				}
			}
		}
	}
}

// TestOngoingIncidentIsLoadedAfterLongDowntime checks that Open loads an incident with a mitigation
// that was ongoing when the node stopped, however long ago that was.
func TestOngoingIncidentIsLoadedAfterLongDowntime(t *testing.T) {
	f := newFailovers(t, 0)
	f.signal(0, attack.SignalStart)
	f.step(0, false)
	f.now = f.now.Add(3 * incident.ResumeWithin)
	f.restart(0, func(*History) error { return nil })
	f.store(0).Tick(f.raft.State(), false, f.now)
	if all := f.nodes[0].List(Filter{}, 2); len(all) != 1 || incident.ForDisplay(all[0]).GetEnded() != nil {
		t.Errorf("incidents = %v, want one that is ongoing", all)
	}
}

// TestIncidentOfSlowLeaderIsLoadedBesideNewerOnes checks that Open loads an ongoing incident that seems
// hours older than the others, because a slow clock has dated it.
func TestIncidentOfSlowLeaderIsLoadedBesideNewerOnes(t *testing.T) {
	f := newFailovers(t, 0)
	const unmitigated = 1
	const lag = 3 * time.Hour
	slow := incident.New(incident.Config{LogLead: func() time.Duration { return lag }})
	f.nodes[0].deps.Incidents = slow
	f.now = f.now.Add(-lag)
	f.signal(unmitigated, attack.SignalStart)
	slow.Tick(f.raft.State(), true, f.now)
	want := slow.Snapshot()[0].GetId()
	f.now = f.now.Add(lag)
	must(t, f.nodes[0].Merge(append(slow.CollectUnsavedEntries(true), incident.NewHistoryEntry(endedIncident(7, time.Minute)))))
	f.restart(0, func(*History) error { return nil })
	f.signal(unmitigated, attack.SignalUpdate)
	f.store(0).Tick(f.raft.State(), true, f.now)
	if got := ids(f.store(0).Snapshot()); !slices.Contains(got, want) {
		t.Errorf("open incidents = %q, want %s among them", got, want)
	}
}
