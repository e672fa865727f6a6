package webui

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestOwnRequestCanBeCancelledButNotApproved checks that the approvals page offers Cancel instead of
// Approve to the requester, also for a request of their token.
func TestOwnRequestCanBeCancelledButNotApproved(t *testing.T) {
	s := newSite(t)
	s.apply(&pb.Document{Document: &pb.Document_Safeguards{Safeguards: &pb.Safeguards{Name: "default", ApprovalAddresses: new(uint32(1))}}})
	admin, err := s.desk.conns.dial.Dial(s.api.User.Proof)
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	if _, err := pb.NewTokenServiceClient(admin).CreateToken(t.Context(), &pb.CreateTokenRequest{
		RequestId: "t", Reason: "test", Name: "bot", Role: "operator", Person: "olga", Hash: strings.Repeat("ab", 32), Lifetime: durationpb.New(time.Hour),
	}); err != nil {
		t.Fatal(err)
	}
	const bot = "operator/bot;token=bot"
	s.outcomeOf(bot, "/start", s.loadForm(bot, "/start?target=203.0.113.32/28&do=discard&reason=flood", "/start"))
	for _, who := range []string{bot, "admin/root", "operator+approver/olga"} {
		s.checkPage(who, "/approvals", "Cancel the request", "!Approve:", "!Reject")
	}
	s.checkPage("operator+approver/amir", "/approvals", "!Cancel the request", "Approve:", "Reject")
	s.checkPage("operator/otto", "/approvals", "!Cancel the request", "!Approve:", "!Reject")
	fields := s.loadForm("operator/olga", "/approvals", "/approvals/M1/cancel")
	fields.Set("reason", "not needed")
	checkText(t, s.outcomeOf("operator/olga", "/approvals/M1/cancel", fields), "You cancelled the request for M1.")
	s.checkPage("admin/root", "/approvals", "No requests await approval")
}
