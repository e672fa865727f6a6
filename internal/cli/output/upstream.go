package output

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/internal/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Upstreams prints the utilisation of the circuits to each upstream provider, and the traffic that
// each provider is asked to discard.
func (p *Printer) Upstreams(r *pb.ListUpstreamsResponse) error {
	if done, err := p.message(r); done {
		return err
	}
	t := &table{
		head: []string{"UPSTREAM", "AS", "INBOUND", "CAPACITY", "CIRCUITS", "DISCARDS", "REPORTED"}, empty: "No upstreams. Write an Upstream document for each provider that accepts blackhole routes.",
		elastic: []string{"REPORTED"},
	}
	for _, u := range r.GetUpstreams() {
		arrives := "-"
		links := cell{"unknown", yellow}
		reported := "-"
		if u.BitsPerSecond != nil {
			arrives = bitRate(u.GetBitsPerSecond())
			reported = fmt.Sprintf("%s ago by %s", p.ago(u.GetReported()), u.GetSource())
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
		t.add(cell{u.GetName(), bold}, cell{text: fmt.Sprint(u.GetAsn())}, cell{text: arrives}, cell{text: orDash(format.KnownRate(u.GetCapacityBitsPerSecond()))}, links,
			cell{text: discards}, cell{text: reported})
	}
	p.table(t)
	for _, u := range r.GetUpstreams() {
		for _, route := range u.GetAsked() {
			what := "all traffic"
			if len(route.GetClasses()) > 0 {
				what = strings.Join(route.GetClasses(), ", ")
			}
			p.warn(normal, "%s is asked to discard %s to %s of %s (%s) until %s.", u.GetName(), what, route.GetPrefix(), route.GetCustomer(),
				strings.Join(route.GetMitigations(), ", "), p.when(route.GetUntil()))
		}
		for _, peer := range u.GetFlowspec() {
			p.providerPeer(u.GetName(), peer)
		}
	}
	for _, u := range r.GetUpstreams() {
		if u.GetCaution() != "" {
			p.Caution(u.GetName() + ": " + u.GetCaution() + ".")
		}
	}
	p.stale(r.GetRead())
	return nil
}

// printProviderPeer prints the quota usage and the rules of a provider's FlowSpec peer.
func (p *Printer) providerPeer(upstream string, peer *pb.ProviderPeer) {
	const shown = 20 // This limit applies without -o wide.
	p.warn(normal, "%s accepts FlowSpec at %s: %d of %d rules in use.", upstream, peer.GetSession().GetRouter(), peer.GetUsed(), peer.GetQuota())
	for i, rule := range peer.GetRules() {
		switch {
		case i == shown && !p.Wide:
			p.Sentence("  and %d more: -o wide shows them.", len(peer.GetRules())-i)
			return
		case rule.GetOmitted() != "":
			p.Sentence("  %s  %s  NOT SENT: %s", rule.GetMitigation(), rule.GetRule(), rule.GetOmitted())
		default:
			p.Sentence("  %s  %s  until %s", rule.GetMitigation(), rule.GetRule(), p.when(rule.GetUntil()))
		}
	}
}

// printFullTransitHint names the first attack that fills a transit circuit, and prints the command
// that shows the request to send to the provider.
func (p *Printer) fullTransits(attacks []*pb.Attack) {
	for _, a := range attacks {
		if a.GetProviderRequest() != "" && a.GetIncident() != "" {
			p.warn(normal, "The traffic to %s fills the circuit from %s. Request for the provider:", firstTarget(a), strings.Join(a.GetTransits(), " and "))
			p.Sentence("  tidegate attack show %s", a.GetIncident())
			return
		}
	}
}

// printProviderRequest prints the request that an operator can send to the providers whose circuits
// the attack fills, if there is one.
func (p *Printer) providerRequest(a *pb.Attack) {
	if a.GetProviderRequest() == "" {
		return
	}
	p.Sentence("")
	p.warn(normal, "Only the provider can relieve the circuit. Request for %s:", strings.Join(a.GetTransits(), " and "))
	p.Sentence("")
	for line := range strings.Lines(a.GetProviderRequest()) {
		p.Sentence("%s", strings.TrimSuffix(line, "\n"))
	}
}

// formatBitRate formats a rate in bits per second for a table, and shows zero as "0".
func bitRate(bits float64) string {
	if bits == 0 {
		return "0"
	}
	return format.KnownRate(bits)
}

// LoadReported prints the server's response to a report of a circuit's load.
func (p *Printer) LoadReported(r *pb.ReportLoadResponse) error {
	if done, err := p.message(r); done {
		return err
	}
	p.warn(normal, "%s.", sentence(r.GetText()))
	return nil
}
