package output

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/internal/router/enforcer"
)

// Enforcement prints the sessions, rules and warnings of `tidegate router enforce`.
func (p *Printer) Enforcement(s *enforcer.Status) error {
	if done, err := p.PrintValueIfStructured(s); done {
		return err
	}
	var up []string
	for _, session := range s.Sessions {
		if session.Down.IsZero() {
			up = append(up, session.RouterID.String())
		}
	}
	p.printField("Sessions", cmp.Or(strings.Join(up, ", "), "none; run tidegate peers on a node to see why"))
	t := &table{head: []string{"STATE", "PACKETS", "DROPPED", "RULE"}, emptyText: "No rules."}
	for _, r := range s.Rules {
		t.add(cell{text: string(r.State)}, cell{text: fmt.Sprint(r.Packets)}, cell{text: fmt.Sprint(r.DiscardedPackets)}, cell{text: r.Rule})
	}
	p.printTable(t)
	for _, r := range s.Rules {
		if r.Reason != "" {
			p.Caution(r.Rule + ": " + r.Reason + ".")
		}
	}
	for _, caution := range []string{s.Trouble, s.Doubt, s.Offload, s.Firewall} {
		if caution != "" {
			p.Caution(caution + ".")
		}
	}
	if s.ReportTrouble != "" {
		p.Caution("cannot report the counters to any node: " + s.ReportTrouble + ".")
	}
	return nil
}
