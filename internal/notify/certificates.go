package notify

// certificateAlerts returns the alerts about expiring and refused certificates. Every node sends
// them, because each node sees only its own clients.
func (n *Notifier) certificateAlerts() []Alert {
	if n.deps.Certificates == nil {
		return nil
	}
	var out []Alert
	for _, w := range n.deps.Certificates() {
		name, severity := "TidegateCertificateExpiring", severityInfo
		if w.Refused {
			name = "TidegateCertificateRefused"
		}
		if w.Urgent {
			severity = severityPage
		}
		advice := "Renew with: tidegate pki renew DIR"
		if w.Revoked {
			advice = "Find out which client still uses the revoked certificate."
		}
		a := newAlert(name, severity, "certificates", n.cfg.Node+": "+w.Text+".", "See tidegate pki status. "+advice)
		if w.Identity != "" {
			a = a.withLabel("identity", string(w.Identity))
		}
		out = append(out, a.withLabel("node", n.cfg.Node))
	}
	return out
}
