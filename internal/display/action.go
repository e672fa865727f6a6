package display

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Action describes what a mitigation does, such as "discard", "rate 10Mbps" or "blackhole at
// transit-a". It returns "" if no action is set.
func Action(a *pb.Action) string {
	var text string
	switch {
	case a.GetDiscard():
		text = "discard"
	case a.GetRate() != "":
		text = "rate " + a.GetRate()
	case a.GetCopy():
		text = "copy to " + a.GetRedirectIp()
	case a.GetRedirect() != "", a.GetRedirectIp() != "":
		text = "redirect to " + a.GetRedirect() + a.GetRedirectIp()
	case a.GetMark() != "":
		text = "mark " + a.GetMark()
	case a.GetRtbh():
		text = "blackhole"
	case a.GetScrubber() == pb.UndisclosedScrubber:
		text = "divert to a scrubber"
	case a.GetScrubber() != "":
		text = "divert to scrubber " + a.GetScrubber()
	case a.GetDivert():
		text = "divert to " + a.GetUpstream()
	case a.GetUpstream() != "":
		text = providersAction(a)
	}
	if a.GetSample() {
		text += ", sample"
	}
	if a.GetContinue() {
		text += ", continue"
	}
	return text
}

// CurrentAction is like Action, but returns "suspended" for an active mitigation without rules.
func CurrentAction(m *pb.Mitigation) string {
	if m.GetPhase() == pb.PhaseActive && len(m.GetRules()) == 0 {
		return "suspended"
	}
	return Action(m.GetAction())
}

// providersAction describes what the providers of an action do, the blackholes first.
func providersAction(a *pb.Action) string {
	blackholes, classes := Providers(a)
	var parts []string
	if len(blackholes) > 0 {
		parts = append(parts, "blackhole at "+strings.Join(blackholes, " and "))
	}
	if len(classes) > 0 {
		parts = append(parts, "discard at "+strings.Join(classes, " and "))
	}
	return strings.Join(parts, ", and ")
}

// Providers returns the providers that an action asks to discard all traffic to the targets, and
// the classes of packets that it asks others to discard, such as "transit-a/ntp".
func Providers(a *pb.Action) (blackholes, classes []string) {
	if a.GetUpstream() == "" || a.GetDivert() {
		return nil, nil
	}
	for name := range strings.SplitSeq(a.GetUpstream(), ",") {
		if strings.Contains(name, "/") {
			classes = append(classes, name)
		} else {
			blackholes = append(blackholes, name)
		}
	}
	return blackholes, classes
}

// SharedLimit describes the action of a rule that shares a rate limit with other rules, such as
// "rate 800Mbps (shared)".
func SharedLimit(a *pb.Action) string { return Action(a) + " (shared)" }

// RuleWithShare returns the text of a rule that shares the rate limit of action a, such as "dst
// 192.0.2.0/25 => rate 800Mbps (share 403Mbps)".
func RuleWithShare(match string, a *pb.Action, share string) string {
	return match + " => " + Action(a) + " (share " + RoundRates(share) + ")"
}

// Rules returns the rules of a mitigation. If they share a rate limit, each shows the whole limit,
// so that its text stays the same when other rules are added.
func Rules(m *pb.Mitigation) []string {
	rules := slices.Clone(m.GetRules())
	for i, share := range m.GetRateShares()[:min(len(rules), len(m.GetRateShares()))] {
		rules[i] = share.GetMatch() + " => " + SharedLimit(m.GetAction())
	}
	return rules
}

// ExpectedEnd returns the time at which m ends if no further signals arrive. After the attack, that
// is the end of the quiet time. The quiet time does not apply while providers discard the traffic,
// because the end of the attack cannot be observed then.
func ExpectedEnd(m *pb.Mitigation) *timestamppb.Timestamp {
	switch {
	case m.GetHeldUntil() != nil && len(m.GetRules()) == 0:
		// The blackhole is lifted, to test whether the transit circuit fills again.
		return m.GetHeldUntil()
	case m.GetHeldUntil() == nil && m.GetEndsAt() != nil:
		return m.GetEndsAt()
	}
	return m.GetExpires()
}
