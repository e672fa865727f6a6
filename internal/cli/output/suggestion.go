package output

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// SuggestedRules prints the rules that were derived from flow data, and the commands that start them.
// For links it prints access lists instead of commands.
func (p *Printer) SuggestedRules(r *pb.SuggestResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	if full := r.GetFullUpstream(); full != "" {
		p.printWrapped(red, "The transit circuit from %s is full.", full)
		p.printNextAction(incident.ProviderRequest(full))
		p.Sentence("")
	}
	if len(r.GetLinks()) > 1 {
		p.printAccessLists(r)
		p.warnIfStale(r.GetRead())
		return nil
	}
	s := r.GetSuggestion()
	p.printField("target", strings.Join(r.GetTargets(), ", "))
	p.printField("verdict", strings.ReplaceAll(s.GetVerdict(), "_", " "))
	p.printField("traffic", s.GetExplanation())
	p.printField("period", p.formatTime(s.GetFrom())+" to "+p.formatTime(s.GetTo()))
	if s.GetBaselineFrom() != nil {
		p.printField("baseline", fmt.Sprintf("%s to %s, %s", p.formatTime(s.GetBaselineFrom()), p.formatTime(s.GetBaselineTo()), format.Rate(s.GetBaselineBitsPerSecond())))
	}
	p.printListField("in use", servicesInUse(s), 0)
	p.printListField("exempt", r.GetExempt(), maxShownRules)
	p.printListField("note", s.GetNotes(), len(s.GetNotes()))
	for i, rule := range s.GetRules() {
		p.Sentence("")
		p.printListField(fmt.Sprintf("rule %d", i+1), rule.GetMatches(), len(rule.GetMatches()))
		p.printField("stops", fmt.Sprintf("%.1f %% of the attack, %s", 100*rule.GetAttackShare(), format.Rate(rule.GetAttackBitsPerSecond())))
		if s.GetBaselineFrom() == nil {
			p.printField("hits", "legitimate traffic is unknown without a baseline")
			continue
		}
		p.printField("hits", fmt.Sprintf("%s of legitimate traffic, %.1f %% of the worst-hit service", format.Rate(rule.GetLegitimateBitsPerSecond()), 100*rule.GetLegitimateShare()))
	}
	var optional []string
	for _, option := range s.GetOptions() {
		action := "discard"
		if limit := option.GetLimitBitsPerSecond(); limit > 0 {
			action = "limit to " + format.Rate(limit) + " on all routers together"
		}
		p.Sentence("")
		p.printListField("option", option.GetMatches(), maxShownRules)
		p.printField("action", action)
		p.printField("hits", format.Percent(option.GetLegitimateShare())+" of the worst-hit service")
		p.printField("estimate", display.ProposalOutcome(option.GetDeliveredWith(), option.GetDeliveredWithout()))
		optional = append(optional, option.GetCommands()...)
	}
	switch {
	case len(r.GetAccessLists()) > 0:
		p.printAccessLists(r)
	case len(s.GetCommands()) > 0:
		p.Sentence("\nNothing was changed. To start the rules:\n  %s", strings.Join(s.GetCommands(), "\n  "))
	case len(optional) == 0:
		p.Sentence("\nNo rule is suggested.")
	}
	if len(optional) > 0 {
		p.Sentence("\nThe options drop some legitimate traffic. A rate limit applies per router. To start them:\n  %s",
			strings.Join(optional, "\n  "))
	}
	p.warnIfStale(r.GetRead())
	return nil
}

// servicesInUse returns one line for each legitimate service in s, with its name and rate.
func servicesInUse(s *pb.Suggestion) (out []string) {
	for _, service := range s.GetLegitimate() {
		out = append(out, fmt.Sprintf("%s, %s", impact.AffectedServiceName(service), format.Rate(service.GetBitsPerSecond())))
	}
	return out
}

// AttackedLink prints the signature of an attack on a link, the legitimate traffic on the address,
// and the access list.
func (p *Printer) AttackedLink(r *pb.SuggestResponse) {
	s := r.GetSuggestion()
	var signature []string
	for _, rule := range s.GetRules() {
		signature = append(signature, rule.GetMatches()...)
	}
	if len(signature) == 0 {
		signature = []string{"none that an access list can match without dropping legitimate traffic"}
	}
	used := servicesInUse(s)
	switch {
	case s.GetBaselineFrom() == nil:
		used = []string{"unknown: the flow store has no flows from before the attack"}
	case len(used) == 0:
		used = []string{"no legitimate traffic was sampled before the attack"}
	}
	p.Sentence("")
	p.printListField("Signature", signature, 0)
	p.printListField("In use", used, 0)
	p.printListField("Note", s.GetNotes(), 0)
	if len(r.GetAccessLists()) == 0 {
		p.Sentence("\nThere is no access list for this attack. Rate-limit it manually: docs/guide/on-call.md#a-link-is-attacked")
		return
	}
	p.printAccessLists(r)
}

// profileAcceptsFormat reports whether routers with the given profile accept access lists in the
// given format. The routing daemons run on Linux, so they accept nftables.
func profileAcceptsFormat(profile, format string) bool {
	onLinux := slices.Contains([]string{"linux-edge", "frr", "bird", "gobgp"}, profile)
	return strings.HasPrefix(profile, format) || (onLinux && format == "nftables")
}

// printAccessLists prints the access lists against an attack on one or more links. If r has several
// formats, it prints those that fit the routers' profiles.
func (p *Printer) printAccessLists(r *pb.SuggestResponse) {
	switch {
	case r.GetFullUpstream() != "":
		p.printCoveredLinks(r.GetLinks())
		p.Sentence("\nThe access list for our own routers cannot help while the circuit is full.")
	case len(r.GetLinks()) > 1:
		p.printCoveredLinks(r.GetLinks())
		p.Sentence("\ntidegate announces nothing toward links. Apply one access list for all of them manually.")
	case len(r.GetLinks()) == 1 && r.GetLinks()[0].GetCustomer() == "":
		p.Sentence("\n%s is protected: tidegate announces nothing toward it. Apply an access list by hand.", r.GetLink())
	default:
		p.Sentence("\n%s is a link: tidegate announces nothing toward it. Apply an access list by hand.", r.GetLink())
	}
	printed := false
	var formats []string
	for _, l := range r.GetAccessLists() {
		formats = append(formats, l.GetFormat())
		ours := slices.ContainsFunc(r.GetProfiles(), func(profile string) bool { return profileAcceptsFormat(profile, l.GetFormat()) })
		if ours || len(r.GetAccessLists()) == 1 {
			fmt.Fprint(p.W, "\n"+l.GetText())
			printed = true
		}
	}
	if !printed && len(formats) > 0 {
		p.Sentence("Add --format to print one: %s.", strings.Join(formats, ", "))
	}
}

// printCoveredLinks prints the details of each link in a combined access list: its signatures, its
// legitimate services, and why it is left out, if it is.
func (p *Printer) printCoveredLinks(all []*pb.LinkSuggestion) {
	for _, l := range all {
		p.Sentence("")
		if l.GetCustomer() == "" {
			p.printField("protected", l.GetLink())
		} else {
			p.printField("link", l.GetLink()+" of "+l.GetCustomer())
		}
		p.printField("left out", l.GetNotCovered())
		for _, rule := range l.GetSuggestion().GetRules() {
			p.printListField("signature", rule.GetMatches(), 0)
		}
		p.printListField("in use", servicesInUse(l.GetSuggestion()), 0)
		p.printListField("note", l.GetSuggestion().GetNotes(), 0)
	}
}
