package api_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/lab/sim"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestSuggestedACLOmitsLinksWithHarmlessTraffic checks the access list that Suggest returns for all
// attacked links. It omits a link whose traffic may be legitimate and does no harm, or was marked
// as not an attack, and a note names that link. The list has the same name for any number of links.
func TestSuggestedACLOmitsLinksWithHarmlessTraffic(t *testing.T) {
	// Both addresses are on links of uni-a. The request names the first, and a signal reports an
	// attack on the second.
	const named = "198.51.100.1"
	const other = "203.0.113.5"
	// The fields doubtful and harmful are flags of the signal, harmed records harm to the customer,
	// and marked marks the incident as not an attack. The field filtered states whether the list
	// must cover the second address.
	for name, row := range map[string]struct{ doubtful, harmful, harmed, marked, filtered bool }{
		"an attack":            {filtered: true},
		"doubtful":             {doubtful: true},
		"doubtful and harmful": {doubtful: true, harmful: true, filtered: true},
		"doubtful, harm found": {doubtful: true, harmed: true, filtered: true},
		"not an attack":        {marked: true},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t, "n1")
			l.loadSample()
			store := &sim.Store{Since: labStart.Add(-time.Hour), Streams: sim.OfficeTrafficWith(labStart.Add(-30*time.Second), sim.ReflectionFlood())}
			l.flows.answer.Store(new(store.Sample))
			s := signal("a", 1, pb.SignalKind_SIGNAL_KIND_START)
			s.Targets = []string{other}
			s.Doubtful = row.doubtful
			s.Inseparable = row.doubtful
			s.Harmful = row.harmful
			_, err := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "fnm")).Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{s}})
			if err != nil {
				t.Fatal(err)
			}
			incidents := l.nodes["n1"].attacks
			if row.harmed {
				incidents.SetHarms([]*pb.Harm{{Customer: "uni-a"}})
			}
			incidents.Tick(l.fake.State(), true, labStart)
			operator := l.dial("n1", auth.Operator, "alice")
			mark := &pb.MarkIncidentRequest{Id: incidents.Snapshot()[0].GetId(), NotAnAttack: row.marked, Reason: "reviewed"}
			if _, err := pb.NewIncidentServiceClient(operator).MarkIncident(t.Context(), mark); err != nil {
				t.Fatal(err)
			}
			got, err := pb.NewMitigationServiceClient(operator).Suggest(t.Context(), &pb.SuggestRequest{Targets: []string{named}, AllAttackedLinks: true})
			lists := fmt.Sprint(got.GetAccessLists())
			if err != nil || !strings.Contains(lists, "tidegate_attacks-v4") || strings.Contains(lists, other) != row.filtered {
				t.Errorf("Suggest() = %v, %v; want the list tidegate_attacks-v4, with %s included = %v", got, err, other, row.filtered)
			}
			notes := fmt.Sprint(got.GetSuggestion().GetNotes())
			if strings.Contains(notes, "omits 203.0.113.4/30") == row.filtered {
				t.Errorf("notes = %s, want the link reported as left out = %v", notes, !row.filtered)
			}
		})
	}
}
