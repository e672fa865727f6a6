package output

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Upstreams prints the utilisation of the circuits to each upstream provider, and the traffic that
// each provider is asked to discard.
func (p *Printer) Upstreams(r *pb.ListUpstreamsResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	t := &table{
		head: []string{"UPSTREAM", "AS", "INBOUND", "CAPACITY", "CIRCUITS", "DISCARDS", "REPORTED"}, emptyText: "No upstreams. Write an Upstream document for each circuit that you want to monitor.",
		truncatable: []string{"REPORTED"},
	}
	for _, u := range r.GetUpstreams() {
		arrives := "-"
		links := cell{"unknown", yellow}
		reported := "-"
		if u.BitsPerSecond != nil {
			arrives = formatBitRate(u.GetBitsPerSecond())
			reported = fmt.Sprintf("%s ago by %s", p.formatAge(u.GetReported()), u.GetSource())
			if c := u.GetCapacityBitsPerSecond(); c > 0 {
				links = cell{fmt.Sprintf("%.0f %%", 100*u.GetBitsPerSecond()/c), normal}
			}
			if u.GetFull() {
				links = cell{"FULL, " + links.text, red}
			}
		}
		discards := fmt.Sprint(u.GetRoutes())
		if u.GetMaxRoutes() > 0 {
			discards += fmt.Sprintf(" of %d", u.GetMaxRoutes())
		}
		if u.GetDiverts() {
			discards += " diverted"
		}
		t.add(cell{u.GetName(), bold}, cell{text: fmt.Sprint(u.GetAsn())}, cell{text: arrives}, cell{text: orDash(format.RateIfKnown(u.GetCapacityBitsPerSecond()))}, links,
			cell{text: discards}, cell{text: reported})
	}
	p.printTable(t)
	for _, u := range r.GetUpstreams() {
		for _, route := range u.GetAsked() {
			what := "discard all traffic"
			switch {
			case u.GetDiverts():
				what = "scrub the traffic"
			case len(route.GetClasses()) > 0:
				what = "discard " + strings.Join(route.GetClasses(), ", ")
			}
			p.printWrapped(normal, "%s is asked to %s to %s of %s (%s) until %s.", u.GetName(), what, route.GetPrefix(), route.GetCustomer(),
				strings.Join(route.GetMitigations(), ", "), p.formatTimeAndDistance(route.GetUntil()))
		}
		for _, peer := range u.GetFlowspec() {
			p.printProviderPeer(u.GetName(), peer)
		}
	}
	for _, u := range r.GetUpstreams() {
		if in := u.GetIncident(); in != nil && in.GetEnded() == nil {
			status := statusCell(in.GetStatus())
			p.printWrapped(status.style, "%s: %s. %s", u.GetName(), status.text, in.GetAssessment().GetSentence())
			p.Sentence("  tidegate upstream show %s", u.GetName())
		}
		if u.GetCaution() != "" {
			p.Caution(u.GetName() + ": " + u.GetCaution() + ".")
		}
	}
	p.warnIfStale(r.GetRead())
	return nil
}

// printProviderPeer prints the quota usage and the rules of a provider's FlowSpec peer.
func (p *Printer) printProviderPeer(upstream string, peer *pb.ProviderPeer) {
	const shown = 20 // maximum number of rules listed without -o wide
	p.printWrapped(normal, "%s accepts FlowSpec at %s: %d of %d rules in use.", upstream, peer.GetSession().GetRouter(), peer.GetUsed(), peer.GetQuota())
	for i, rule := range peer.GetRules() {
		switch {
		case i == shown && !p.Wide:
			p.Sentence("  and %d more: -o wide shows them.", len(peer.GetRules())-i)
			return
		case rule.GetOmitted() != "":
			p.Sentence("  %s  %s  NOT SENT: %s", rule.GetMitigation(), rule.GetRule(), rule.GetOmitted())
		case len(rule.GetMergedCustomers()) > 0:
			p.Sentence("  %s  %s  until %s; merged for %s, %d not attacked", rule.GetMitigation(), rule.GetRule(), p.formatTimeAndDistance(rule.GetUntil()),
				format.Plural(len(rule.GetMergedCustomers()), "customer"), len(rule.GetBystanders()))
		default:
			p.Sentence("  %s  %s  until %s", rule.GetMitigation(), rule.GetRule(), p.formatTimeAndDistance(rule.GetUntil()))
		}
	}
}

// printProviderRequest prints the request that an operator can send to the providers whose circuits
// the attack fills, if there is one. It prints nothing if the assessment already names the request
// that covers the whole circuit.
func (p *Printer) printProviderRequest(a *pb.Attack) {
	if a.GetProviderRequest() == "" || a.GetAssessment().GetAction() == incident.CallProvider && a.GetAssessment().GetUpstream() != "" {
		return
	}
	p.Sentence("")
	p.printWrapped(normal, "Only the provider can relieve the circuit. Request for %s:", strings.Join(a.GetTransits(), " and "))
	p.Sentence("")
	for line := range strings.Lines(a.GetProviderRequest()) {
		p.Sentence("%s", strings.TrimSuffix(line, "\n"))
	}
}

// formatBitRate formats a rate in bits per second for a table, and shows zero as "0".
func formatBitRate(bits float64) string {
	if bits == 0 {
		return "0"
	}
	return format.RateIfKnown(bits)
}

// LoadReported prints the server's response to a report of a circuit's load.
func (p *Printer) LoadReported(r *pb.ReportLoadResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printWrapped(normal, "%s.", capitaliseClause(r.GetText()))
	return nil
}
