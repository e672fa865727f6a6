package api_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// putDocument applies one document and returns the response.
func putDocument(t *testing.T, l *lab, id string, d *pb.Document) (*pb.ApplyResponse, error) {
	t.Helper()
	return pb.NewInventoryServiceClient(l.dial("n1", auth.Admin, "root")).Apply(t.Context(), &pb.ApplyRequest{
		RequestId: id, Reason: "test", Documents: []*pb.Document{d},
	})
}

func getDocument(t *testing.T, l *lab, kind, name string) *pb.Document {
	t.Helper()
	got, err := pb.NewInventoryServiceClient(l.dial("n1", auth.Viewer, "eve")).GetDocument(t.Context(),
		&pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: kind, Name: name}})
	if err != nil {
		t.Fatal(err)
	}
	return got.GetDocument()
}

// TestServiceAndDetectorDocumentsRoundTrip checks that customer services and detector documents are
// returned as they were applied, and that invalid services are rejected. Adding a service narrows
// an active mitigation, which then lists the exempt services.
func TestServiceAndDetectorDocumentsRoundTrip(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	client := pb.NewMitigationServiceClient(l.dial("n1", auth.Operator, "alice"))
	if _, err := client.Start(t.Context(), &pb.StartRequest{
		RequestId: "s", Reason: "flood", Targets: []string{"203.0.113.53/32"}, Match: "proto udp", Action: &pb.Action{Discard: true},
	}); err != nil {
		t.Fatal(err)
	}
	// Declaring services on the target makes the running discard rule spare their ports.
	customer := getDocument(t, l, "Customer", "uni-a")
	customer.GetCustomer().Services = []*pb.Service{
		{Prefixes: []string{"203.0.113.53/32"}, Protocol: "udp", Ports: []string{"53", "4000-4100"}, Note: "name server"}, {Protocol: "50"},
	}
	applied, err := putDocument(t, l, "services", customer)
	if err != nil || !slices.Equal(applied.GetPlan().GetNarrowed(), []string{"M1"}) {
		t.Fatalf("Apply(services) = %v, %v; want a plan that narrows M1", applied, err)
	}
	if diff := cmp.Diff(customer, getDocument(t, l, "Customer", "uni-a"), protocmp.Transform()); diff != "" {
		t.Errorf("customer (-want +got):\n%s", diff)
	}
	got, err := client.Get(t.Context(), &pb.GetRequest{Id: "M1"})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]string{"udp/53,4000-4100 at 203.0.113.53", "protocol 50"}, got.GetMitigation().GetSpared()); diff != "" {
		t.Errorf("services exempt from M1 (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]string{
		"dst 203.0.113.53/32 proto udp dport <=52|54-3999|>=4101 => discard", "dst 203.0.113.53/32 proto udp frag any:is-fragment => discard",
	}, got.GetMitigation().GetRules()); diff != "" {
		t.Errorf("rules (-want +got):\n%s", diff)
	}

	// A detector document without a trust value is returned with the default of 1.
	half, full := 0.5, 1.0
	for name, trust := range map[string]*float64{"fnm": &half, "other": nil} {
		want := &pb.Detector{Name: name, Trust: trust, Note: "sampled"}
		if _, err := putDocument(t, l, "detector "+name, &pb.Document{Document: &pb.Document_Detector{Detector: want}}); err != nil {
			t.Fatal(err)
		}
		if trust == nil {
			want.Trust = &full
		}
		if diff := cmp.Diff(want, getDocument(t, l, "Detector", name).GetDetector(), protocmp.Transform()); diff != "" {
			t.Errorf("detector %s (-want +got):\n%s", name, diff)
		}
	}

	// The service has a misspelt protocol, a reversed port range and a prefix with host bits.
	bad := getDocument(t, l, "Customer", "uni-a")
	bad.GetCustomer().Services = []*pb.Service{{Protocol: "tpc", Ports: []string{"80-70"}, Prefixes: []string{"203.0.113.1/24"}}}
	_, err = putDocument(t, l, "bad", bad)
	var fields []string
	for _, f := range apierror.FieldViolations(err) {
		fields = append(fields, f.GetField())
	}
	if diff := cmp.Diff([]string{"services[0].protocol", "services[0].ports[0]", "services[0].prefixes[0]"}, fields); diff != "" {
		t.Errorf("violations (-want +got):\n%s", diff)
	}
}

// TestQuorumPolicyNeedsTwoDetectors checks a policy that requires two detectors to agree. The first
// detector's signal gets the reason code "quorum", and the second starts a mitigation. The
// confidences 0.6 and 0.5 combine to 1 - 0.4 * 0.5 = 0.8.
func TestQuorumPolicyNeedsTwoDetectors(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	want := &pb.Policy{Name: "two", Priority: 9, Vectors: []string{"ntp_amplification"}, Quorum: 2, Action: &pb.Action{Discard: true}}
	if err := putPolicy(t, l, "two", want); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, getDocument(t, l, "Policy", "two").GetPolicy(), protocmp.Transform()); diff != "" {
		t.Errorf("policy (-want +got):\n%s", diff)
	}
	for i, c := range []struct {
		source, code string
		confidence   float64
	}{{"fnm", "quorum", 0.6}, {"tap", "mitigated", 0.5}} {
		r, err := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, c.source)).Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{{
			AttackId: "a", Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{"203.0.113.9/32"}, Vector: "ntp_amplification", Confidence: c.confidence,
		}}})
		if err != nil || r.GetVerdicts()[0].GetCode() != c.code {
			t.Fatalf("Report(signal %d) = %v, %v; want code %s", i, r, err, c.code)
		}
	}
	m, err := pb.NewMitigationServiceClient(l.dial("n1", auth.Viewer, "eve")).Get(t.Context(), &pb.GetRequest{Id: "M1"})
	if err != nil {
		t.Fatal(err)
	}
	var sources []string
	for _, c := range m.GetMitigation().GetCauses() {
		sources = append(sources, c.GetSource())
	}
	if diff := cmp.Diff([]string{"tap", "fnm"}, sources); diff != "" || m.GetMitigation().GetConfidence() != 0.8 {
		t.Errorf("confidence = %v, want 0.8; causes (-want +got):\n%s", m.GetMitigation().GetConfidence(), diff)
	}
}

// TestAggregatePolicyReportsCollateral checks that a policy's aggregation settings are returned
// with their defaults filled in. For a carpet-bombing attack, the verdict and the mitigation state
// how many unreported addresses the rules also cover.
func TestAggregatePolicyReportsCollateral(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	share := 40.0
	if err := putPolicy(t, l, "carpets", &pb.Policy{
		Name: "carpets", Priority: 99, Vectors: []string{"udp_flood"}, Action: &pb.Action{Discard: true}, Aggregate: &pb.Aggregate{MinShare: &share},
	}); err != nil {
		t.Fatal(err)
	}
	a := getDocument(t, l, "Policy", "carpets").GetPolicy().GetAggregate()
	if a.GetMinTargets() != 8 || a.GetMinShare() != 40 || a.GetWidestIpv4() != 22 || a.GetWidestIpv6() != 48 {
		t.Errorf("aggregate = %v, want min_targets 8, min_share 40, widest_ipv4 22 and widest_ipv6 48", a)
	}
	// The targets are every second address of 203.0.113.16/28. Their share of 50 % exceeds
	// min_share, so the rules cover the whole /28.
	sig := &pb.Signal{AttackId: "a", Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Vector: "udp_flood"}
	for i := range 8 {
		sig.Targets = append(sig.Targets, fmt.Sprintf("203.0.113.%d/32", 16+2*i))
	}
	r, err := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "fnm")).Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{sig}})
	if err != nil || !strings.Contains(r.GetVerdicts()[0].GetText(), "8 official addresses that were not reported are acted on as well (50.0 %)") {
		t.Fatalf("Report() = %v, %v; want a verdict that mentions 8 unreported addresses (50.0 percent)", r, err)
	}
	m, err := pb.NewMitigationServiceClient(l.dial("n1", auth.Viewer, "eve")).Get(t.Context(), &pb.GetRequest{Id: "M1"})
	if err != nil {
		t.Fatal(err)
	}
	if c := m.GetMitigation().GetCollateral(); c.GetAddresses() != 8 || c.GetPercent() != 50 || len(c.GetReported()) != 8 {
		t.Errorf("collateral = %v, want 8 addresses, 50 percent and 8 reported targets", c)
	}
}
