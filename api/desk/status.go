package desk

import (
	"cmp"
	"html/template"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// badge is a state in words, and the class of its sign.
type badge struct{ Class, Text string }

// statusBadge shows a status from the API. Pages derive none of their own.
func statusBadge(code string) badge {
	out := badge{"no", title(incident.StatusText(code))}
	switch code {
	case incident.NeedsYou:
		out.Class = "hurt"
	case incident.Protected:
		out.Class = ""
	}
	return out
}

func needsYou(a *pb.Attack) bool { return a.GetStatus() == incident.NeedsYou }

// statusSentence explains the status of an attack. Customers get no assessment, only the decision.
func statusSentence(a *pb.Attack) string {
	if a.GetAssessment() == nil && a.GetStatus() == incident.Over {
		return "The traffic has stopped."
	}
	return cmp.Or(a.GetAssessment().GetSentence(), decision(a))
}

// decision is the verdict on an attack without its options, for which pages have buttons.
func decision(a *pb.Attack) string { return sentence(format.WithoutOptions(a.GetWhy())) }

// asAttack lets an incident stand where no reported attack has its status.
func asAttack(in *pb.Incident) *pb.Attack {
	return &pb.Attack{
		Incident: in.GetId(), Customer: in.GetCustomer(), CustomerName: in.GetCustomerName(), Infrastructure: in.GetInfrastructure(),
		Link: in.GetLink(), Targets: in.GetTargets(), Status: in.GetStatus(), Assessment: in.GetAssessment(), Why: in.GetWhy(),
		Mitigation: in.GetAssessment().GetMitigation(),
	}
}

// step leads to the page on which something can be done.
type step struct {
	Href template.URL
	Text string
}

// nextStep is the button for the next action on an attack; nil if there is none for this user. Others are the attacks on the same customer.
func nextStep(api *API, a *pb.Attack, others []*pb.Attack) *step {
	next := a.GetAssessment().GetAction()
	id := a.GetAssessment().GetMitigation()
	suggestion := template.URL("/suggest?target=" + strings.Join(inLeadFamily(a, a.GetTargets()), ","))
	switch {
	case next == "approve":
		return &step{template.URL(api.asked(id)), "Review " + id}
	case next == "filter_on_routers" && a.GetLink() != "":
		return &step{suggestion, "Signature and access list"}
	case next == "filter_on_routers":
		return &step{template.URL(summaryAt(a) + "#attack"), "See what to filter on the routers"}
	case next == "call_provider":
		return &step{template.URL(summaryAt(a) + "#request"), "Send the request to the provider"}
	case next == "review_rule" && api.May(pb.MitigationService_Change_FullMethodName):
		return &step{template.URL("/attacks/" + id + "/change"), "Change " + id + " …"}
	case next == "check_routers":
		return &step{"/routers", "Check the routers"}
	case next == "check_line":
		return &step{template.URL("/customers/" + a.GetCustomer()), "Check the line, or call the customer"}
	case next == "suggest_rule" && (id != "" || a.GetEffect().GetAttackBitsPerSecond() > 0):
		return &step{suggestion, "Suggest rules from flows"}
	case next != "" || needsYou(a):
		return startStep(api, widened(a, others))
	default:
		return nil
	}
}

// startStep leads to the preview of a first rule against an attack; nil if it has one, or the user can start none.
func startStep(api *API, a *pb.Attack) *step {
	takesRules := a.GetCustomer() != "" && a.GetLink() == "" && a.GetStatus() != incident.Over
	switch {
	case !takesRules || !api.May(pb.MitigationService_Start_FullMethodName):
		return nil
	case a.GetPrepared() != nil:
		return preparedStep(a)
	case actedOn(a) || a.GetState() == pb.AttackState_ATTACK_STATE_AWAITING:
		return nil
	default:
		return &step{startFor(a), "Preview a mitigation"}
	}
}

// widened returns an unmitigated attack with the targets of the others of its vector, so that one mitigation covers carpet bombing.
func widened(a *pb.Attack, others []*pb.Attack) *pb.Attack {
	const maxTargets = 256 // they are part of a URL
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
	out.Targets = inLeadFamily(a, slices.Compact(out.GetTargets()))
	out.TargetCount -= min(out.GetTargetCount(), uint32(listed-len(out.GetTargets())))
	out.Targets = first(maxTargets, out.GetTargets())
	return out
}

// inLeadFamily returns the targets in the address family that an attack's status is about. A mitigation takes only one family.
func inLeadFamily(a *pb.Attack, targets []string) []string {
	isIPv6 := func(target string) bool { return strings.Contains(target, ":") }
	lead := cmp.Or(a.GetAssessment().GetTarget(), cmp.Or(a.GetTargets()...))
	return slices.DeleteFunc(slices.Clone(targets), func(target string) bool { return isIPv6(target) != isIPv6(lead) })
}
