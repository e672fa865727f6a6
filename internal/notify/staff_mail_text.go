package notify

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/notify/mail"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxAlertsPerSection is the maximum number of alerts that one section of an email lists.
const maxAlertsPerSection = 100

// severityRank returns a number that increases with the severity. The heartbeat's severity has the
// lowest rank, -1.
func severityRank(severity string) int {
	return slices.Index([]string{severityInfo, severityWarning, severityPage}, severity)
}

// severity returns the highest severity of the new alerts, or "" if there are none.
func (n *threadChanges) severity() string {
	highest := ""
	for _, a := range n.firing {
		if severityRank(a.Labels["severity"]) > severityRank(highest) {
			highest = a.Labels["severity"]
		}
	}
	return highest
}

// sort orders the alerts by their summaries, with the most severe new alerts first.
func (n *threadChanges) sort() {
	slices.SortFunc(n.firing, func(a, b Alert) int {
		bySeverity := cmp.Compare(severityRank(b.Labels["severity"]), severityRank(a.Labels["severity"]))
		return cmp.Or(bySeverity, cmp.Compare(a.Annotations["summary"], b.Annotations["summary"]))
	})
	slices.SortFunc(n.resolved, func(a, b *mailedAlert) int { return cmp.Compare(a.Summary, b.Summary) })
}

// subject returns an email subject that names one victim of the thread and counts the others. It
// prefers the victim of a new page, then one that still needs a person, and then a new one. It
// returns "" if the thread has no victim. The argument earlier holds the IDs of the incidents that
// were already emailed.
func (n *threadChanges) subject(incidents map[string]*pb.Incident, earlier []string) string {
	var joined []string
	for _, a := range n.firing {
		joined = append(joined, a.Labels[incidentIDLabel])
	}
	var victims []*pb.Incident
	for _, id := range slices.Concat(joined, earlier) {
		if one := incidents[id]; one != nil {
			victims = append(victims, one)
		}
	}
	rank := func(one *pb.Incident) int {
		pagesFor := func(a Alert) bool { return a.IsPage() && a.Labels["customer"] == one.GetCustomer() }
		switch {
		case slices.ContainsFunc(n.firing, pagesFor):
			return 0
		case one.GetStatus() == incident.NeedsYou:
			return 1
		case slices.Contains(joined, one.GetId()):
			return 2
		default:
			return 3
		}
	}
	slices.SortFunc(victims, func(a, b *pb.Incident) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(victimName(a), victimName(b)))
	})
	switch {
	case len(victims) > 1:
		return mail.OneLine(fmt.Sprintf("%d DDoS incidents: %s and %d more", len(victims), victimName(victims[0]), len(victims)-1))
	case len(victims) == 1:
		return mail.OneLine("DDoS incident: " + victimName(victims[0]))
	default:
		return ""
	}
}

// subjectTag returns the prefix of the email's subject, such as "[tidegate page]", for readers and
// for mail filters.
func (n *threadChanges) subjectTag(stillFiring int) string {
	switch {
	case len(n.firing) > 0:
		return "[tidegate " + n.severity() + "]"
	case stillFiring > 0:
		return "[tidegate update]"
	default:
		return "[tidegate resolved]"
	}
}

func (n *threadChanges) body(cfg Config, incidents map[string]*pb.Incident, stillFiring int) string {
	var urgent, others, resolved []string
	for _, a := range n.firing {
		fallback := a.Annotations[fallbackAnnotation]
		if fallback != "" {
			fallback = "If that node is down: " + fallback
		}
		item := mailItem(a.Annotations["summary"], a.Annotations["evidence"], a.Annotations["description"], a.Page, fallback, a.Annotations["runbook"])
		if a.Labels["severity"] == severityPage {
			urgent = append(urgent, item)
		} else {
			others = append(others, item)
		}
	}
	for _, a := range n.resolved {
		if one := incidents[a.Incident]; incident.TrafficEnd(one) != nil || one.GetMark().GetNotAnAttack() {
			resolved = append(resolved, mailItem(incidentOutcome(one), webURL(cfg.Pages, incidentPath(one))))
		} else {
			resolved = append(resolved, mailItem("No longer firing: "+a.Summary))
		}
	}
	text := mailSection("ACTION NEEDED", urgent) + mailSection("FOR YOUR INFORMATION", others) + mailSection("RESOLVED", resolved)
	if stillFiring > 0 {
		text += fmt.Sprintf("Still firing in this thread: %s.\n", format.Plural(stillFiring, "earlier alert"))
	}
	return text + fmt.Sprintf("Sent by node %s of cluster %s.\n", cfg.Node, cfg.Cluster)
}

// mailItem formats one entry of a list in an email. It removes line breaks, so that a name cannot
// forge another entry.
func mailItem(summary string, details ...string) string {
	lines := []string{"* " + mail.OneLine(summary)}
	for _, detail := range details {
		if detail != "" {
			lines = append(lines, "  "+mail.OneLine(detail))
		}
	}
	return strings.Join(lines, "\n")
}

func mailSection(heading string, items []string) string {
	if len(items) == 0 {
		return ""
	}
	if more := len(items) - maxAlertsPerSection; more > 0 {
		items = append(items[:maxAlertsPerSection], fmt.Sprintf("* and %d more", more))
	}
	return heading + "\n\n" + strings.Join(items, "\n\n") + "\n\n"
}
