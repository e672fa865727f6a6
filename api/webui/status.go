package webui

import (
	"cmp"
	"html/template"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// badge is the display form of a state: its text, and the CSS class of its symbol.
type badge struct{ Class, Text string }

// statusBadge returns the badge for a status from the API. Pages do not compute statuses
// themselves.
func statusBadge(code string) badge {
	class := code
	if code == incident.NeedsYou || code == incident.Full {
		class = "hurt"
	}
	return badge{cmp.Or(class, "no"), capitalize(incident.StatusText(code))}
}

func needsOperator(a *pb.Attack) bool { return a.GetStatus() == incident.NeedsYou }

// statusSentence returns a sentence that explains the status of an attack. The API sends customers
// no assessment of the attack, so they see the verdict on its signal instead.
func statusSentence(a *pb.Attack) string {
	if a.GetAssessment() == nil && a.GetStatus() == incident.Over {
		return "The traffic has stopped."
	}
	return format.WithoutQuotedReport(cmp.Or(a.GetAssessment().GetSentence(), verdictSentence(a)))
}

// verdictSentence returns the verdict on an attack as a sentence. It omits the suggested commands,
// because pages have buttons for them.
func verdictSentence(a *pb.Attack) string { return asSentence(format.WithoutOptions(a.GetWhy())) }

// actionButton is a button that links to the page on which the user can perform an action.
type actionButton struct {
	Href template.URL
	Text string
}

// nextActionButton returns the button for the recommended action on attack a, or nil if there is no
// such action for this user. The argument others holds the attacks on the same customer.
func nextActionButton(api *API, a *pb.Attack, others []*pb.Attack) *actionButton {
	next := a.GetAssessment().GetAction()
	id := a.GetAssessment().GetMitigation()
	suggestion := template.URL("/suggest?target=" + strings.Join(targetsInSameFamily(a, a.GetTargets()), ","))
	switch {
	case circuitActionButton(a.GetAssessment()) != nil:
		return circuitActionButton(a.GetAssessment())
	case next == pb.NextApprove:
		return &actionButton{template.URL(api.approvalURL(id)), "Review " + id}
	case next == pb.NextFilterOnRouters && a.GetLink() != "":
		return &actionButton{suggestion, "Signature and access list"}
	case next == pb.NextFilterOnRouters:
		return &actionButton{template.URL(attackURL(a) + "#attack"), "See what to filter on the routers"}
	case next == pb.NextCallProvider:
		return &actionButton{template.URL(attackURL(a) + "#request"), "Send the request to the provider"}
	case next == pb.NextReviewRule && api.May(pb.MitigationService_Change_FullMethodName):
		return &actionButton{template.URL("/attacks/" + id + "/change"), "Change " + id + " …"}
	case next == pb.NextCheckRouters:
		return &actionButton{"/routers", "Check the routers"}
	case next == pb.NextCheckLine:
		return &actionButton{template.URL("/customers/" + a.GetCustomer()), "Check the line, or call the customer"}
	case next == pb.NextSuggestRule && (id != "" || a.GetEffect().GetAttackBitsPerSecond() > 0):
		return &actionButton{suggestion, "Suggest rules from flows"}
	case next != "" || needsOperator(a):
		return startButton(api, withSameVectorTargets(a, others))
	default:
		return nil
	}
}

// startButton returns the button that opens the preview of a rule against an attack. It returns nil
// if the user may not start mitigations, or if the attack has ended, targets a link or has no
// customer. It also returns nil if the attack has no prepared rule and is already mitigated or
// awaits approval.
func startButton(api *API, a *pb.Attack) *actionButton {
	takesRules := a.GetCustomer() != "" && a.GetLink() == "" && a.GetStatus() != incident.Over
	switch {
	case !takesRules || !api.May(pb.MitigationService_Start_FullMethodName):
		return nil
	case a.GetPrepared() != nil:
		return preparedRuleButton(a)
	case hasAdvertisedRules(a) || a.GetState() == pb.AttackState_ATTACK_STATE_AWAITING:
		return nil
	default:
		return &actionButton{startPreviewURL(a), "Preview a mitigation"}
	}
}

// withSameVectorTargets returns a copy of attack a that also has the targets of the other
// unmitigated attacks with the same vector. One mitigation can then cover a carpet-bombing attack,
// which is spread over many addresses.
func withSameVectorTargets(a *pb.Attack, others []*pb.Attack) *pb.Attack {
	const maxTargets = 256 // The targets become part of a URL.
	out := proto.CloneOf(a)
	for _, b := range others {
		unmitigated := b.GetMitigation()+b.GetLink() == "" && b.GetHit()
		if b != a && b.GetVector() == a.GetVector() && unmitigated {
			out.Targets = append(out.Targets, b.GetTargets()...)
			out.TargetCount += b.GetTargetCount()
		}
	}
	listed := len(out.GetTargets())
	slices.Sort(out.GetTargets())
	out.Targets = targetsInSameFamily(a, slices.Compact(out.GetTargets()))
	out.TargetCount -= min(out.GetTargetCount(), uint32(listed-len(out.GetTargets())))
	out.Targets = firstN(maxTargets, out.GetTargets())
	return out
}

// targetsInSameFamily returns those of the given targets that have the address family of attack a,
// because a mitigation can cover only one family. The family is that of the target in the attack's
// assessment, or else of the attack's first target.
func targetsInSameFamily(a *pb.Attack, targets []string) []string {
	isIPv6 := func(target string) bool { return strings.Contains(target, ":") }
	lead := cmp.Or(a.GetAssessment().GetTarget(), cmp.Or(a.GetTargets()...))
	return slices.DeleteFunc(slices.Clone(targets), func(target string) bool { return isIPv6(target) != isIPv6(lead) })
}
