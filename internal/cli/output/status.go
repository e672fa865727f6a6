package output

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func statusCell(status string) cell {
	styles := map[string]cellStyle{incident.NeedsYou: red, incident.Full: red, incident.Checking: yellow, incident.Protected: green, incident.Over: dim}
	return cell{incident.StatusText(status), styles[status]}
}

// attackStatusCell returns the STATUS cell of a current attack, with the ID of its mitigation in
// parentheses.
func attackStatusCell(a *pb.Attack) cell {
	out := statusCell(a.GetStatus())
	if ids := a.GetMitigations(); len(ids) > 0 {
		out.text += " (" + firstAndCount(ids) + ")"
	} else if id := a.GetMitigation(); id != "" {
		out.text += " (" + id + ")"
	}
	if a.GetMark().GetNotAnAttack() {
		out.text = "false alarm, " + out.text
	}
	return out
}

// reasonUnlessRedundant returns why, the reason for an attack's state, or "" if the sentence of the
// assessment already gives it. For a link, that sentence replaces the reason on purpose.
func reasonUnlessRedundant(a *pb.Assessment, why, link string) string {
	why = format.WithoutOptions(why)
	if strings.Contains(a.GetSentence(), why) || (link != "" && a != nil) {
		return ""
	}
	return why
}

// addAssessment appends the status of an attack or incident with its explanation and evidence.
func (c *card) addAssessment(status string, a *pb.Assessment, reason string) {
	word := statusCell(status)
	sentence := a.GetSentence()
	if !c.p.Wide {
		sentence = format.WithoutQuotedReport(sentence)
		reason = format.WithoutQuotedReport(reason)
	}
	c.add("Status", joinNonEmpty(". ", word.text, sentence)).style = word.style
	c.add("Reason", reason)
	c.add("Evidence", a.GetEvidence())
}

// addCautions appends the clauses that describe outdated, missing or contradictory data.
func (c *card) addCautions(read *pb.ReadInfo, clauses ...string) {
	c.add("Caution", joinNonEmpty("; ", append([]string{describeStaleness(read)}, clauses...)...)).style = yellow
}

// addIncidentID appends the ID of an incident, which may be empty, and points to the details.
func (c *card) addIncidentID(id string) {
	if !c.p.Wide {
		id = cmp.Or(id, "not recorded yet") + " (-o wide shows more)"
	}
	c.add("Incident", id)
}

// joinNonEmpty joins the parts that are not empty.
func joinNonEmpty(separator string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(slices.Clone(parts), func(s string) bool { return s == "" }), separator)
}
