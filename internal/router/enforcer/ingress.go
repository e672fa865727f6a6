package enforcer

import "cmp"

// ingress is how packets from the configured interfaces reach the rules.
type ingress struct {
	bypass   string // why traffic passes without meeting them; empty if none does
	doubt    string // why some may
	offload  offload
	firewall string // what it costs the victim of a fragmented flood
}

// watchIngress inspects the interfaces, and has the rules programmed and reported again after a change.
func (e *Edge) watchIngress() {
	table, ok := e.kernel.(*Table)
	if !ok {
		return
	}
	now, err := inspect(&e.cfg)
	if err != nil {
		now = ingress{bypass: cmp.Or(now.bypass, e.ingress.bypass), doubt: err.Error(), offload: e.ingress.offload}
	}
	now.firewall = table.firewallCaution()
	if now == e.ingress {
		return
	}
	if now.bypass != "" {
		e.log.Error("rules do not act on an interface", "error", now.bypass)
	}
	for _, caution := range []string{now.doubt, now.offload.caution(), now.firewall} {
		if caution != "" {
			e.log.Warn("rules may not act exactly as announced", "why", caution)
		}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.ingress = now
	poke(e.heard)
	poke(e.news)
}
