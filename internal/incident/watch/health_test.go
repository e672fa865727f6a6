package watch_test

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/faketime"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (w *world) wantStatus(after time.Duration, status string) *pb.Incident {
	w.t.Helper()
	w.wait(after)
	in := incident.Shown(w.incident())
	if in.GetStatus() != status {
		w.t.Fatalf("%s, want %s: %v", in.GetStatus(), status, in.GetAssessment())
	}
	return in
}

func TestStatusFromPageToEnd(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := onLine(t, 1)
		w.backOff(0.9, spoofed(2))
		w.report(host, 2)
		w.wantStatus(20*time.Second, incident.Checking)
		w.wantStatus(40*time.Second, incident.NeedsYou)
		w.start(host, chargen, discard)
		w.flood(spoofed(2))
		w.wantStatus(12*time.Second, incident.Checking)
		w.wantStatus(30*time.Second, incident.Protected)
		w.flood()
		stopped := time.Now()
		in := w.wantStatus(30*time.Second, incident.Over)
		if late := in.GetEnded().AsTime().Sub(stopped); late.Abs() > 10*time.Second {
			t.Errorf("the end is wrong by %s", late)
		}
		if harm := in.GetHarmedFor().AsDuration(); (harm-time.Minute).Abs() > 20*time.Second || incident.Outcome(in) != incident.OutcomeProtected {
			t.Errorf("%s after %s of harm, want protected after about a minute", incident.Outcome(in), harm)
		}
	})
}

func TestRuleCountsOnlyWhereItIs(t *testing.T) {
	for ingress, want := range map[string]string{"192.0.2.1": incident.NeedsYou, "192.0.2.2": incident.Protected} {
		faketime.Test(t, func(t *testing.T) {
			w := onLine(t, 1)
			w.set(func() {
				w.export = func(s *flow.Samples) {
					for i := range s.Records {
						s.Records[i].Exporter = netip.MustParseAddr(ingress)
					}
				}
			})
			w.flood(spoofed(2))
			w.report(host, 2)
			w.start(host, chargen, discard)
			w.book.SetLacking(incident.Lacking{1: {"edge1": time.Now().Add(-time.Hour)}}, time.Now())
			in := w.wantStatus(70*time.Second, want)
			why := in.GetAssessment()
			failed := incident.Outcome(in) == incident.OutcomeFailed && why.GetAction() == "check_routers"
			if failed != (want == incident.NeedsYou) || !strings.Contains(why.GetSentence(), "edge1") {
				t.Errorf("entering at %s: %s, %v", ingress, incident.Outcome(in), why)
			}
		})
	}
}

func TestHiddenAttackIsNotOver(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := onLine(t, 1)
		w.flood(spoofed(2))
		w.report(host, 2)
		w.wait(10 * time.Second)
		w.start(host, chargen, discard)
		w.flood() // as if the router sampled after its filter
		w.wantStatus(2*time.Minute, incident.Protected)
	})
}

func TestPausesOfAPulseWaveAreNoRecovery(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := onLine(t, 1)
		for pulse := range 4 {
			w.backOff(0.9, spoofed(2))
			w.report(host, 2)
			w.wait(12 * time.Second)
			w.flood()
			w.wait(48 * time.Second)
			if pulse > 0 {
				w.wantStatus(0, incident.NeedsYou)
			}
		}
	})
}
