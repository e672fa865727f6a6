package health

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

var now = time.Date(2027, 1, 10, 3, 0, 0, 0, time.UTC)

func after(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(now.Add(d)) }

func idleCircuit() *pb.ListUpstreamsResponse {
	return &pb.ListUpstreamsResponse{Upstreams: []*pb.UpstreamStatus{{Name: "transit-a", BitsPerSecond: new(4e9), CapacityBitsPerSecond: 40e9, Reported: after(0)}}}
}

func fill(r *pb.ListUpstreamsResponse) {
	u := r.GetUpstreams()[0]
	u.Full, u.BitsPerSecond = true, new(40e9)
	u.Incident = &pb.Incident{Id: "I1", Assessment: incident.ProviderRequest(u.GetName())}
}

func attackOn(customer, status string) *pb.Attack {
	return &pb.Attack{Customer: customer, Status: status, Incident: "I2", Vector: "udp_flood", Targets: []string{"192.0.2.1/32"}}
}

// healthyFacts describes two nodes, one router, one collector, one circuit and ten customers.
func healthyFacts() Facts {
	year := after(365 * 24 * time.Hour)
	return Facts{
		Now: now,
		Cluster: &pb.StatusResponse{
			Leader: "n1", Customers: 10, Detection: &pb.DetectionSummary{State: "ok", Collectors: 1, CollectorsWorking: 1},
			Nodes: []*pb.Node{{Id: "n1", Answered: true, CertificateEnds: year}, {Id: "n2", Answered: true, CertificateEnds: year}},
		},
		Peers:     &pb.ListPeersResponse{Peers: []*pb.Peer{{Node: "n1", Router: "edge1", State: "established"}, {Node: "n2", Router: "edge1", State: "established"}}},
		Upstreams: idleCircuit(), Scrubbers: &pb.ListScrubbersResponse{}, Attacks: &pb.ListAttacksResponse{AsOf: after(0)},
	}
}

func TestSummarize(t *testing.T) {
	const allFine = "10 customers are fine."
	for _, row := range []struct {
		name      string
		change    func(*Facts)
		state     State
		command   string // of the only problem
		customers string
	}{
		{"healthy", func(*Facts) {}, OK, "", allFine},
		{"no circuit", func(f *Facts) { f.Upstreams.Upstreams = nil }, OK, "", allFine},
		{"no collector", func(f *Facts) { f.Cluster.Detection = nil }, OK, "", "10 customers are in doubt: tidegate does not see their traffic."},
		{"only a flow store", func(f *Facts) { f.Cluster.Detection, f.LinesMeasured = nil, true }, OK, "", allFine},
		{"the lines are not checked", func(f *Facts) { f.LinesFailed = true }, OK, "", "10 customers are in doubt: their lines could not be checked."},
		{"a dead node", func(f *Facts) {
			f.Cluster.Nodes[1], f.Peers.Peers[1].State = &pb.Node{Id: "n2"}, "unknown"
		}, Warning, "tidegate cluster status", allFine},
		{"no leader", func(f *Facts) { f.Cluster.Leader = "" }, Urgent, "tidegate cluster status", allFine},
		{"a drained node", func(f *Facts) { f.Cluster.Nodes[1].Out = &pb.SpeakerOut{} }, Warning, "tidegate speaker resume", allFine},
		{"a freeze", func(f *Facts) { f.Cluster.Freeze = &pb.Freeze{} }, Warning, "tidegate cluster unfreeze --reason TEXT", allFine},
		{"one session is down", func(f *Facts) { f.Peers.Peers[0].State = "connecting" }, Warning, "tidegate peers", allFine},
		{"a router is lost", func(f *Facts) { f.Peers.Peers[0].State, f.Peers.Peers[1].State = "connecting", "unknown" }, Urgent, "tidegate peers", allFine},
		{"a router refuses rules", func(f *Facts) { f.Peers.Peers[0].Refused = 1 }, Warning, "tidegate rules", allFine},
		{"the routers are not checked", func(f *Facts) { f.Peers = nil }, Urgent, "tidegate peers", allFine},
		{"a certificate expires", func(f *Facts) { f.Cluster.Nodes[0].CertificateEnds = after(time.Hour) }, Warning, "tidegate pki renew DIR", allFine},
		{
			"a load is unknown", func(f *Facts) { f.Upstreams.Upstreams[0].BitsPerSecond = nil }, Warning, "tidegate upstream list",
			"10 customers are in doubt: a transit circuit is not measured.",
		},
		{"a scrubber is down", func(f *Facts) { f.Scrubbers.Scrubbers = []*pb.ScrubberStatus{{State: "down"}} }, Urgent, "tidegate scrubber list", allFine},
		{"an approval is due", func(f *Facts) { f.Cluster.PendingApprovals = 1 }, Urgent, "tidegate approval list", allFine},
		{
			"a circuit is full", func(f *Facts) { fill(f.Upstreams) }, Urgent, "tidegate upstream request transit-a",
			"10 customers are in doubt: a transit circuit is congested.",
		},
		{"detection is lost", func(f *Facts) {
			f.Cluster.Detection = &pb.DetectionSummary{State: "lost", Problems: []*pb.DetectionProblem{{Severity: "page", Advice: "If it is retired: tidegate detector forget c1"}}}
		}, Urgent, "tidegate detector status", "10 customers are in doubt: attacks may go undetected."},
		{
			"the attacks are outdated", func(f *Facts) { f.Attacks.AsOf = after(-time.Minute) }, Urgent, "tidegate cluster status",
			"10 customers are in doubt: the list of attacks is not up to date.",
		},
		{"attacks", func(f *Facts) {
			f.Urgent = []*pb.Attack{attackOn("a", incident.NeedsYou), attackOn("a", incident.NeedsYou)}
			f.Attacks.Attacks = append(f.Attacks.Attacks, attackOn("a", incident.Checking), attackOn("b", incident.Checking), attackOn("c", incident.Protected))
		}, Urgent, "tidegate attack show I2", "1 customer needs you, 1 is being checked, 8 are fine."},
		{"a blackhole and a full line", func(f *Facts) {
			f.Active = []*pb.Mitigation{{Id: "M1", Customer: "a", Rules: []string{"r"}, Offline: []string{"192.0.2.1/32"}}}
			f.Lines = []*pb.LineLoad{{Customer: "b", DeliveredBitsPerSecond: new(1e9), CapacityBitsPerSecond: 1e9}}
		}, OK, "", "2 customers are impaired, 8 are fine."},
	} {
		t.Run(row.name, func(t *testing.T) {
			f := healthyFacts()
			row.change(&f)
			r := Summarize(f)
			var commands []string
			for _, p := range r.Problems {
				commands = append(commands, p.Command)
			}
			if got := strings.Join(commands, "; "); r.State != row.state || got != row.command || r.Customers.String() != row.customers {
				t.Errorf("Summarize() = %s, %q, %q; want %s, %q, %q", r.State, got, r.Customers, row.state, row.command, row.customers)
			}
		})
	}
}

// failingConn fails every call.
type failingConn struct{ grpc.ClientConnInterface }

func (failingConn) Invoke(context.Context, string, any, any, ...grpc.CallOption) error {
	return status.Error(codes.Unavailable, "the node is stopping")
}

func TestFailedCallsAreProblems(t *testing.T) {
	var c failingConn
	f := Collect(t.Context(), pb.NewClients(c), healthyFacts().Cluster)
	f.Now = now
	r := Summarize(f)
	if r.State != Urgent || len(r.Problems) != 4 || r.Customers.Fine != 0 {
		t.Errorf("Summarize() = %+v, want 4 problems, the state urgent and no customer that is fine", r)
	}
	for _, p := range r.Problems {
		if want := "cannot be checked: the node is stopping"; !strings.HasSuffix(p.Text, want) {
			t.Errorf("problem = %q, want the suffix %q", p.Text, want)
		}
	}
}

func TestDiagnose(t *testing.T) {
	rule := &pb.Mitigation{Id: "M1", Rules: []string{"r"}, Action: &pb.Action{Rate: "1Mbps"}}
	withEffect := func(e *pb.Effect) func(*CustomerFacts) {
		return func(f *CustomerFacts) {
			f.Active, f.Attacks.Unreported = []*pb.Mitigation{rule}, []*pb.MitigationEffect{{Mitigation: "M1", Effect: e}}
		}
	}
	for _, row := range []struct {
		name   string
		change func(*CustomerFacts)
		cause  string
		text   string // in the verdict or the advice
	}{
		{"nothing", func(*CustomerFacts) {}, CauseNone, "own network"},
		{"a full transit before a clear line", func(f *CustomerFacts) { fill(f.Upstreams) }, CauseTransit, "tidegate upstream request transit-a"},
		{"an unmeasured transit", func(f *CustomerFacts) { f.Upstreams.Upstreams[0].BitsPerSecond = nil }, CauseUnknown, "whether transit circuit transit-a is full"},
		{"no answer about the transit", func(f *CustomerFacts) { f.Upstreams = nil }, CauseUnknown, "tidegate upstream list"},
		{"a customer asks", func(f *CustomerFacts) { f.ForCustomer, f.Upstreams = true, nil }, CauseNone, "contact the operator"},
		{"an attack", func(f *CustomerFacts) { f.Attacks.Attacks = []*pb.Attack{attackOn("a", incident.NeedsYou)} }, CauseAttack, "UDP flood on 192.0.2.1"},
		{"harm by a rule that has just ended", func(f *CustomerFacts) {
			f.Attacks.Attacks = []*pb.Attack{attackOn("a", incident.NeedsYou)}
			f.Attacks.Attacks[0].Effect = &pb.Effect{Harms: true}
		}, CauseAttack, "needs a person"},
		{"a stopped attack", func(f *CustomerFacts) { f.Attacks.Attacks = []*pb.Attack{attackOn("a", incident.Protected)} }, CauseNone, "Nothing"},
		{"an outdated list", func(f *CustomerFacts) { f.Attacks.AsOf = nil }, CauseUnknown, "whether there is an attack"},
		{"a failed harm check", func(f *CustomerFacts) { f.Attacks.Unchecked = "the flow store failed" }, CauseUnknown, "unnoticed"},
		{"lost detection", func(f *CustomerFacts) { f.Detection = &pb.DetectionSummary{State: "lost"} }, CauseUnknown, "undetected"},
		{"a harmful rule", withEffect(&pb.Effect{Harms: true, Service: "udp/53 replies", ServiceLostShare: new(0.9)}), CauseRules, "M1 drops 90 % of udp/53 replies"},
		{"a harmless rule", withEffect(&pb.Effect{LegitimateLostShare: new(0.0)}), CauseNone, "Nothing"},
		{"a rule without an estimate", withEffect(&pb.Effect{LegitimateUnknown: "no baseline"}), CauseUnknown, "M1 may drop legitimate traffic: no baseline"},
		{"a line that is down", func(f *CustomerFacts) { f.Load.Line.State = "down" }, CauseLine, "down (measured by probes)"},
		{"an old figure of a full line", func(f *CustomerFacts) {
			f.Load.DeliveredBitsPerSecond, f.Load.Sampled = new(1e9), after(-45*time.Second)
		}, CauseLine, "~1Gbps of 1Gbps (45s ago)"},
		{"a full shared circuit", func(f *CustomerFacts) { f.SharedCircuitFull = true }, CauseLine, "shares with others"},
		{"an unknown line", func(f *CustomerFacts) { f.Load.Line = &pb.Line{State: "unknown", Unknown: "no probes"} }, CauseUnknown, "unknown: no probes"},
	} {
		t.Run(row.name, func(t *testing.T) {
			f := CustomerFacts{
				Now: now, Upstreams: idleCircuit(), Attacks: &pb.ListAttacksResponse{AsOf: after(0)},
				Load: &pb.GetLoadResponse{Line: &pb.Line{State: "clear", Source: "probes"}, CapacityBitsPerSecond: 1e9, DeliveredBitsPerSecond: new(1e8), Sampled: after(0)},
			}
			row.change(&f)
			d := Diagnose(f)
			if d.GetCause() != row.cause || d.GetAdvice() == "" || !strings.Contains(d.GetVerdict()+d.GetAdvice(), row.text) {
				t.Errorf("Diagnose() = %v, want the cause %s, advice, and the text %q", d, row.cause, row.text)
			}
		})
	}
}
