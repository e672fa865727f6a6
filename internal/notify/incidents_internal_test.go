package notify

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestLikelyTransferRaisesNoIncidentAlert checks that an ACK flood that may be a legitimate
// transfer raises no alert, unless the customer is harmed or harm cannot be ruled out for a minute.
// Other vectors raise an alert.
func TestLikelyTransferRaisesNoIncidentAlert(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*pb.Incident)
		alerts int
	}{
		"likely TCP transfer":         {func(*pb.Incident) {}, 0},
		"UDP":                         {func(in *pb.Incident) { in.Vectors = []string{"udp_flood"} }, 1},
		"customer is harmed":          {func(in *pb.Incident) { in.Harm = &pb.Harm{} }, 1},
		"health unknown for a minute": {func(in *pb.Incident) { in.UnknownFor = durationpb.New(time.Minute) }, 1},
	} {
		// Each row modifies this incident, a doubtful ACK flood that may be a legitimate transfer.
		in := &pb.Incident{Kind: pb.IncidentKind_INCIDENT_KIND_ATTACK, Customer: "a", WhyCode: "doubtful", Vectors: []string{"ack_flood"}}
		c.change(in)
		if got := incidentAlerts([]*pb.Incident{in}, time.Now()); len(got) != c.alerts {
			t.Errorf("%s: incidentAlerts() = %v, want %d alerts", name, got, c.alerts)
		}
	}
}

// TestInformationalAlertAsksForNobody checks that the informational alert of an incident that needs
// a person says what is wrong, and leaves the call for a person to the page.
func TestInformationalAlertAsksForNobody(t *testing.T) {
	in := &pb.Incident{
		Kind: pb.IncidentKind_INCIDENT_KIND_ATTACK, Customer: "a", Status: incident.NeedsYou,
		Assessment: &pb.Assessment{Sentence: "The attack is not stopped."},
	}
	got := incidentAlerts([]*pb.Incident{in}, time.Now())[0].Annotations["summary"]
	if strings.Contains(got, "needs you") || !strings.Contains(got, "The attack is not stopped.") {
		t.Errorf("summary = %q, want the assessment instead of the status", got)
	}
}
