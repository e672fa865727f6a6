package desk

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func TestIncidentPages(t *testing.T) {
	const (
		operator = "operator/olga"
		customer = "customer/uni-a/carl"
	)
	s := newSiteAtNewestLevel(t)
	s.reportVector("a", attack.VectorNTPAmplification, "203.0.113.10")
	s.reportVector("b", attack.VectorSYNFlood, "203.0.113.20")
	s.attacks.Tick(s.cluster.State(), true, time.Now())
	page := "/incidents/" + s.attacks.Snapshot()[0].GetId()
	s.press(operator, page, page+"/mark")
	if mark := s.attacks.Snapshot()[0].GetMark(); !mark.GetNotAnAttack() || mark.GetBy() != operator {
		t.Errorf("the button has set %v", mark)
	}
	s.attacks.Mark(s.attacks.Snapshot()[0].GetId(), &pb.IncidentMark{NotAnAttack: true, Reason: "<i>survey", At: timestamppb.Now()})
	s.attacks.SetHarms([]*pb.Harm{{Customer: "uni-a", Text: "its line is full", Since: timestamppb.Now()}})
	s.attacks.Tick(s.cluster.State(), true, time.Now())
	for _, row := range []struct {
		who, path, text string
		shown           bool
	}{
		{operator, "/incidents", page, true},
		{operator, "/incidents?target=203.0.113.99", page, false},
		{operator, "/incidents?target=nonsense", `class="caution" role="alert"`, true},
		{operator, page, "SYN flood on 203.0.113.20/32", true},
		{operator, page, "its line is full", true},
		{operator, page, "&lt;i&gt;survey", true},
		{customer, page, "SYN flood on 203.0.113.20/32", true},
		{customer, page, "survey", false},
		{"viewer/vera", page, "/mark", false},
	} {
		if code, body, _ := s.do(row.who, http.MethodGet, row.path, nil); code != http.StatusOK || strings.Contains(body, row.text) != row.shown {
			t.Errorf("%s for %s: status %d, want %q shown: %v", row.path, row.who, code, row.text, row.shown)
		}
	}
}

// The first page is not calm while a customer is harmed, although no detector reports anything.
func TestHarmWithoutAReportRaisesTheAlarm(t *testing.T) {
	s := newSite(t)
	for _, target := range []string{"203.0.113.10/32", ""} {
		s.attacks.SetHarms([]*pb.Harm{{Customer: "uni-a", Text: "its line is full", Target: target, Since: timestamppb.Now()}})
		if code, body, _ := s.do("operator/olga", http.MethodGet, "/", nil); code != http.StatusOK || !strings.Contains(body, `id="hurt"`) {
			t.Errorf("with the target %q: status %d\n%s", target, code, body)
		}
	}
}

func TestUnverifiedCustomerIsNotCalledHit(t *testing.T) {
	s := newSite(t)
	s.attacks.SetHarms([]*pb.Harm{{
		Customer: "uni-a", Cause: pb.HarmCause_HARM_CAUSE_UNVERIFIED, Text: "nothing is measured", Target: "203.0.113.10/32", Since: timestamppb.Now(),
	}})
	_, body, _ := s.do("operator/olga", http.MethodGet, "/", nil)
	if !strings.Contains(body, "may be offline") || !strings.Contains(body, "Nothing is measured") || strings.Contains(body, "being hit") {
		t.Error(body)
	}
}

func TestFailingHarmCheckIsOnTheFirstPage(t *testing.T) {
	s := newSite(t)
	s.attacks.SetUnchecked("the store is down")
	if _, body, _ := s.do("operator/olga", http.MethodGet, "/", nil); !strings.Contains(body, "may go unnoticed: the store is down") {
		t.Error(body)
	}
}
