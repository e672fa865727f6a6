package enforcer

import "cmp"

// ingressState describes whether and in what form packets from the configured interfaces reach the
// rules. Its messages are empty if there is no problem.
type ingressState struct {
	bypass         string // why traffic bypasses the rules
	possibleBypass string // why traffic may bypass the rules
	offload        offload
	firewall       string // the result of firewallWarning
}

// refreshIngressState inspects the interfaces and the firewall. If their state has changed, it logs
// any problems and triggers reprogramming and a report.
func (e *Enforcer) refreshIngressState() {
	table, ok := e.kernel.(*Table)
	if !ok {
		return
	}
	current, err := inspectIngress(&e.cfg)
	if err != nil {
		current = ingressState{bypass: cmp.Or(current.bypass, e.ingress.bypass), possibleBypass: err.Error(), offload: e.ingress.offload}
	}
	current.firewall = table.firewallWarning()
	if current == e.ingress {
		return
	}
	if current.bypass != "" {
		e.log.Error("traffic on an interface bypasses the rules", "error", current.bypass)
	}
	for _, caution := range []string{current.possibleBypass, current.offload.warning(), current.firewall} {
		if caution != "" {
			e.log.Warn("rules may not act exactly as announced", "why", caution)
		}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.ingress = current
	wake(e.routesChanged)
	wake(e.reportDue)
}
