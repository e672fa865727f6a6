package enforcer

import "cmp"

// ingressState describes whether and in what form packets from the configured interfaces reach the
// rules. Its messages are empty if there is no problem.
type ingress struct {
	bypass   string // why traffic bypasses the rules
	doubt    string // why traffic may bypass the rules
	offload  offload
	firewall string // the result of firewallWarning
}

// refreshIngress inspects the interfaces and the firewall. If their state has changed, it logs any
// problems and triggers reprogramming and a report.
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
