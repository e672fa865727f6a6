package notify

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	customerHarmed     = "TidegateCustomerHarmed"
	linkAttacked       = "TidegateLinkAttacked"
	partlyEnforcedName = "TidegateMitigationPartlyEnforced"
)

// pageNames are the alerts of which an incident pages with one. If its first need is an approval, that alert is the page.
func pageNames() map[pb.IncidentNeed]string {
	return map[pb.IncidentNeed]string{
		pb.IncidentNeed_INCIDENT_NEED_REVIEW:        "TidegateIncidentNeedsReview",
		pb.IncidentNeed_INCIDENT_NEED_NOT_MITIGATED: "TidegateAttackNotMitigated",
		pb.IncidentNeed_INCIDENT_NEED_LEAKS:         "TidegateAttackGetsThrough",
		pb.IncidentNeed_INCIDENT_NEED_RULE_HARMS:    "TidegateMitigationHarms",
		pb.IncidentNeed_INCIDENT_NEED_HARMED:        customerHarmed,
		pb.IncidentNeed_INCIDENT_NEED_UNVERIFIED:    "TidegateCustomerUnverified",
	}
}

// pageOnce gives each incident that needs a person one page, and makes notifications of its other alerts. The page keeps its name
// until nobody is needed, so it neither resolves nor fires again when the cause changes.
func pageOnce(alerts []Alert, incidents []*pb.Incident, rows []incident.MergedAttack) []Alert {
	names := pageNames()
	followsStatus := map[string]bool{linkAttacked: true}
	for _, name := range names {
		followsStatus[name] = true
	}
	type victim struct{ customer, link string }
	urgent := map[victim]bool{} // an incident follows its rows only at the next tick
	for i := range rows {
		if row := &rows[i]; row.Judge().Status == incident.NeedsYou {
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
		if one.GetEnded() != nil { // one that was restored with its page resumes at the next tick
			decided[v] = decided[v] || hasPaged
			continue
		}
		decided[v] = decided[v] || !urgent[v] || hasPaged
		if name := names[one.GetPagedFor()]; name != "" {
			a := pageOf(one, name)
			pages = append(pages, a)
			paged[a.fingerprint()] = true
			decided[victim{customer: one.GetCustomer()}] = true // a harm has no link label
		}
	}
	lowerApprovals(alerts, incidents)
	firing := map[string]bool{}
	for _, a := range alerts {
		sameCustomer := func(other Alert) bool { return other.Labels["customer"] == a.Labels["customer"] }
		if a.Labels["alertname"] == partlyEnforcedName && slices.ContainsFunc(pages, sameCustomer) {
			a.Labels["severity"] = info
		}
		if !followsStatus[a.Labels["alertname"]] || !decided[victim{a.Labels["customer"], a.Labels["link"]}] {
			continue
		}
		fingerprint := a.fingerprint()
		firing[fingerprint] = true
		if !paged[fingerprint] {
			a.Labels["severity"] = info
		}
	}
	return append(alerts, slices.DeleteFunc(pages, func(a Alert) bool { return firing[a.fingerprint()] })...)
}

// lowerApprovals makes notifications of the approvals of an incident that has a page, which may be its first approval.
func lowerApprovals(alerts []Alert, incidents []*pb.Incident) {
	approvals := map[string]Alert{}
	for _, a := range alerts {
		if id := a.Labels["approval"]; id != "" {
			approvals[id] = a
		}
	}
	names := pageNames()
	for _, one := range incidents {
		if one.GetEnded() != nil || !notifiable(one) {
			continue
		}
		paged := names[one.GetPagedFor()] != ""
		for _, id := range one.GetMitigations() {
			a, awaited := approvals[id]
			if awaited && paged {
				a.Labels["severity"] = info
			}
			paged = paged || awaited
		}
	}
}

// pageOf words an incident's page by its status.
func pageOf(one *pb.Incident, name string) Alert {
	why := one.GetAssessment()
	summary := fmt.Sprintf("%s: %s. %s", victimOf(one), attackWords(one), why.GetSentence())
	a := newAlert(name, page, victimLabel(one), summary, why.GetAdvice()).with("customer", one.GetCustomer())
	if one.GetLink() != "" && one.GetPagedFor() == pb.IncidentNeed_INCIDENT_NEED_NOT_MITIGATED {
		return a.with("alertname", linkAttacked).with("link", one.GetLink())
	}
	return a
}

// annotate adds the status of its incident to an alert.
func (a Alert) annotate(about *pb.Incident) {
	if why := about.GetAssessment(); why != nil {
		a.Annotations["status"] = about.GetStatus()
		a.Annotations["evidence"] = why.GetEvidence()
		if a.Labels["alertname"] == customerHarmed && why.GetAdvice() != "" { // the harm check does not know what helps
			a.Annotations["description"] = why.GetAdvice()
		}
	}
}

// withoutRouters pages while no rule can reach any router, with or without an attack.
func withoutRouters(book *incident.Store) (out []Alert) {
	for _, router := range book.RoutersWithout(incident.AnyMitigation) {
		summary := "Attacks cannot be mitigated: no router has a BGP session (" + router + ")."
		a := newAlert("TidegateRouterWithoutSession", page, "routers", summary, "See why, and what to configure: tidegate peers")
		out = append(out, a.with("router", router))
	}
	return out
}
