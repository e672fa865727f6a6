package notify

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	alertCustomerHarmed = "TidegateCustomerHarmed"
	alertLinkAttacked   = "TidegateLinkAttacked"
	alertPartlyEnforced = "TidegateMitigationPartlyEnforced"

	alertInfrastructureAttacked = "TidegateInfrastructureAttacked"
)

// pageAlertNames maps each reason why an incident needs an operator to the name of the alert that
// pages for it. Approvals have no entry, because the approval alert itself pages.
func pageAlertNames() map[pb.IncidentNeed]string {
	return map[pb.IncidentNeed]string{
		pb.IncidentNeed_INCIDENT_NEED_REVIEW:        "TidegateIncidentNeedsReview",
		pb.IncidentNeed_INCIDENT_NEED_NOT_MITIGATED: "TidegateAttackNotMitigated",
		pb.IncidentNeed_INCIDENT_NEED_LEAKS:         "TidegateAttackGetsThrough",
		pb.IncidentNeed_INCIDENT_NEED_RULE_HARMS:    "TidegateMitigationHarms",
		pb.IncidentNeed_INCIDENT_NEED_HARMED:        alertCustomerHarmed,
		pb.IncidentNeed_INCIDENT_NEED_UNVERIFIED:    "TidegateCustomerUnverified",
	}
}

// pageOncePerIncident ensures that each incident that needs an operator has one paging alert, and
// downgrades its other alerts to severity "info". The paging alert keeps its name until no operator
// is needed, so it does not resolve and fire again when the cause changes.
func pageOncePerIncident(alerts []Alert, incidents []*pb.Incident, rows []incident.MergedAttack) []Alert {
	names := pageAlertNames()
	followsStatus := map[string]bool{alertLinkAttacked: true}
	for _, name := range names {
		followsStatus[name] = true
	}
	type victim struct{ customer, link string }
	// The current attacks are checked as well, because an incident is updated from them only at the
	// next tick.
	urgent := map[victim]bool{}
	for i := range rows {
		if row := &rows[i]; row.DeriveStatus().Status == incident.NeedsYou {
			urgent[victim{string(row.Customer), string(row.Link.AppendTo(nil))}] = true
		}
	}
	decided := map[victim]bool{}
	paged := map[string]bool{}
	var pages []Alert
	for _, one := range incidents {
		if one.GetKind() != pb.IncidentKind_INCIDENT_KIND_ATTACK || one.GetCustomer() == "" || one.GetInfrastructure() {
			continue
		}
		v := victim{one.GetCustomer(), one.GetLink()}
		hasPaged := one.GetPagedFor() != pb.IncidentNeed_INCIDENT_NEED_UNSPECIFIED
		if one.GetEnded() != nil {
			// An incident that was paging when it was saved, and was loaded after a restart,
			// resumes at the next tick.
			decided[v] = decided[v] || hasPaged
			continue
		}
		decided[v] = decided[v] || !urgent[v] || hasPaged
		if name := names[one.GetPagedFor()]; name != "" {
			a := incidentPageAlert(one, name)
			pages = append(pages, a)
			paged[a.fingerprint()] = true
			decided[victim{customer: one.GetCustomer()}] = true // Harm alerts have no link label.
		}
	}
	downgradeApprovals(alerts, incidents)
	firing := map[string]bool{}
	for _, a := range alerts {
		sameCustomer := func(other Alert) bool { return other.Labels["customer"] == a.Labels["customer"] }
		if a.Labels["alertname"] == alertPartlyEnforced && slices.ContainsFunc(pages, sameCustomer) {
			a.Labels["severity"] = severityInfo
		}
		if !followsStatus[a.Labels["alertname"]] || !decided[victim{a.Labels["customer"], a.Labels["link"]}] {
			continue
		}
		fingerprint := a.fingerprint()
		firing[fingerprint] = true
		if !paged[fingerprint] {
			a.Labels["severity"] = severityInfo
		}
	}
	return append(alerts, slices.DeleteFunc(pages, func(a Alert) bool { return firing[a.fingerprint()] })...)
}

// downgradeApprovals lowers the approval alerts of an incident that already has a paging alert to
// severity "info". If the incident has no other paging alert, its first approval alert keeps the
// severity "page".
func downgradeApprovals(alerts []Alert, incidents []*pb.Incident) {
	approvals := map[string]Alert{}
	for _, a := range alerts {
		if id := a.Labels["approval"]; id != "" {
			approvals[id] = a
		}
	}
	names := pageAlertNames()
	for _, one := range incidents {
		if one.GetEnded() != nil || !isNotifiableIncident(one) {
			continue
		}
		paged := names[one.GetPagedFor()] != ""
		for _, id := range one.GetMitigations() {
			a, awaited := approvals[id]
			if awaited && paged {
				a.Labels["severity"] = severityInfo
			}
			paged = paged || awaited
		}
	}
}

// incidentPageAlert returns the paging alert of an incident, with the text of the incident's
// assessment.
func incidentPageAlert(one *pb.Incident, name string) Alert {
	assessment := one.GetAssessment()
	summary := fmt.Sprintf("%s: %s. %s", victimName(one), attackDescription(one), assessment.GetSentence())
	a := newAlert(name, severityPage, victimLabel(one), summary, assessment.GetAdvice()).withLabel("customer", one.GetCustomer())
	if one.GetLink() != "" && one.GetPagedFor() == pb.IncidentNeed_INCIDENT_NEED_NOT_MITIGATED {
		return a.withLabel("alertname", alertLinkAttacked).withLabel("link", one.GetLink())
	}
	return a
}

// addIncidentStatus adds the status and the evidence of the alert's incident as annotations. The
// incident may be nil.
func (a Alert) addIncidentStatus(about *pb.Incident) {
	if why := about.GetAssessment(); why != nil {
		a.Annotations["status"] = about.GetStatus()
		a.Annotations["evidence"] = why.GetEvidence()
		if a.Labels["alertname"] == alertCustomerHarmed && why.GetAdvice() != "" {
			// The incident's advice is better, because the harm check does not know the remedy.
			a.Annotations["description"] = why.GetAdvice()
		}
		if why.GetAction() == incident.CallProvider && isAttackOrHarmAlert(a) {
			a.Annotations["description"] = why.GetAdvice()
		}
	}
}
