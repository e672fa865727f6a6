package notify

import "github.com/tidegate/tidegate/internal/display/manual"

// catalogEntry documents an alert.
type catalogEntry struct {
	name       string
	severities string
	runbook    string // guide section with instructions
	meaning    string
}

// catalog lists every alert that a node sends. The alert reference is generated from it.
func catalog() []catalogEntry {
	return []catalogEntry{
		{"TidegateIncident", "info", "on-call.md#1-look", "An incident is in progress, in any mode. TCP transfers that only keep a line busy raise no alert."},
		{"TidegateCustomerHarmed", "page or info", "on-call.md#1-look", "Anomalous traffic or a rule harms a customer."},
		{"TidegateCustomerUnverified", "page or info", "on-call.md#a-customer-may-be-offline", "A flooded customer may be offline."},
		{"TidegateIncidentNeedsReview", "page", "on-call.md#1-look", "The detector cannot distinguish the traffic from legitimate traffic."},
		{"TidegateAttackNotMitigated", "page or info", "on-call.md#1-look", "An attack has no rule, or no router has received it."},
		{"TidegateAttackGetsThrough", "page or info", "troubleshooting.md#an-attack-gets-through", "Too much of an attack passes the rules, or it changes faster than they do."},
		{"TidegateMitigationHarms", "page or info", "on-call.md#4-undo", "A mitigation drops legitimate traffic."},
		{"TidegateMitigationPartlyEnforced", "page or info", "troubleshooting.md#an-attack-gets-through", "Overlapping rules cannot all be enforced."},
		{"TidegateMitigationDoubtful", "info", "policies.md#correct-a-false-alarm", "Rules drop new traffic that may be legitimate."},
		{"TidegateLargeAttackObserved", "info", "on-call.md#2-act", "A large attack is observed but not mitigated. This alert fires in addition to TidegateIncident."},
		{"TidegateLinkAttacked", "page or info", "on-call.md#a-link-is-attacked", "A link address is under attack."},
		{"TidegateInfrastructureAttacked", "page or info", "on-call.md#a-link-is-attacked", "Infrastructure or unassigned space is under attack."},
		{"TidegateApprovalAwaited", "page or info", "on-call.md#approve-a-request", "A request is waiting for approval."},
		{"TidegateUpstreamFull", "page", "whole-network.md#free-the-circuit", "A circuit was full for 30 seconds within two minutes."},
		{"TidegateScrubberDown", "page", "providers.md#a-scrubber-is-down-or-full", "A scrubber is down, or its state is unknown."},
		{"TidegateScrubberFull", "page", "providers.md#a-scrubber-is-down-or-full", "A scrubber has no free capacity."},
		{"TidegateMitigationSuspended", "page", "providers.md#a-scrubber-is-down-or-full", "A mitigation has lost its scrubber, and has no fallback."},
		{"TidegateDiversionExpiring", "page", "providers.md#divert-a-prefix-to-a-scrubbing-centre", "A diversion expires soon."},
		{"TidegateRouterWithoutSession", "page", "troubleshooting.md#a-router-does-not-receive-rules", "No router has a BGP session, or one of your own has had none for two minutes."},
		{"TidegateRouterDown", "warning", "troubleshooting.md#a-router-does-not-receive-rules", "A router has no BGP session with any node."},
		{"TidegateDetectionLost", "page", "troubleshooting.md#detection-is-lost", "New attacks may go undetected."},
		{"TidegateDetectionDegraded", "warning", "troubleshooting.md#detection-is-lost", "Detection has a fault, but still works."},
		{"TidegateDetectorQuarantined", "page or warning", "troubleshooting.md#a-detector-is-quarantined", "A detector is quarantined. The alert pages unless another detector provides coverage."},
		{"TidegateHarmCheckFailing", "warning", "troubleshooting.md#detection-is-lost", "The harm check receives no flows, or has too many customers."},
		{"TidegatePoliciesStopped", "info", "on-call.md#return-to-normal", "The cluster is frozen."},
		{"TidegateLeaderUnknown", "page", "troubleshooting.md#no-leader", "A node cannot find a cluster leader."},
		{"TidegateNodeUnready", "page or info", "troubleshooting.md#a-node-is-not-ready", "A node is not ready. The alert pages if the cluster has only one node."},
		{"TidegateNodeDown", "warning", "troubleshooting.md#a-node-is-not-ready", "A node has not responded to the leader for 30 seconds."},
		{"TidegateClocksDiffer", "warning", "troubleshooting.md#clocks-differ", "The clock of a node or of an alert receiver differs from the leader's."},
		{"TidegateSettingsDiffer", "warning", "cluster.md#keep-the-settings-equal", "Settings that must be equal on all nodes have differed for 15 minutes."},
		{"TidegateCertificateExpiring", "info", "access.md#renew-certificates", "A certificate in use expires soon."},
		{"TidegateCertificateRefused", "page or info", "troubleshooting.md#a-certificate-is-not-accepted", "A certificate was refused. The alert pages if it belongs to a detector or a node."},
		{"TidegateCustomerNotTold", "info", "alerts.md#notify-customers", "An email to a customer has failed, or may arrive late."},
		{"TidegateStaffMailFails", "warning", "alerts.md#send-alerts-by-email", "The mail server does not accept alert emails."},
		{"TidegateHeartbeat", "none", "alerts.md#use-slack-teams-or-pagerduty", "Always fires, for use as a dead man's switch."},
		{"TidegateTest", "as requested", "alerts.md#send-a-test-alert", "An operator has sent a test alert."},
	}
}

// addRunbook adds the URL of the instructions to an alert with severity "page". The annotation is
// not called runbook_url, because installed Alertmanager templates would show that URL instead of
// the link to the incident.
func (a Alert) addRunbook() {
	if !a.IsPage() {
		return
	}
	for _, entry := range catalog() {
		if entry.name == a.Labels["alertname"] {
			a.Annotations["runbook"] = manual.URL("docs/guide/" + entry.runbook)
		}
	}
}
