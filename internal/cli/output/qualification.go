package output

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxRoutersInStatus is the number of routers that `tidegate cluster status` lists without -o wide.
// The limit keeps the table of nodes on the screen.
const maxRoutersInStatus = 8

// QualifyReport holds the final result of `tidegate router qualify`.
type QualifyReport struct {
	Qualification *pb.Qualification // nil if the results were not stored
	Checks        []*pb.QualificationCheck
	Documents     []*pb.Document // documents for the operator to apply
	File          string         // file that holds Documents, if any
}

// QualifyReport prints the results of a qualification run, and any measured profile that the
// operator should apply.
func (p *Printer) QualifyReport(r *QualifyReport) error {
	if p.Format == JSON || p.Format == YAML {
		return p.printSelectedFields([]string{"qualification", "checks", "documents"},
			&pb.GetQualificationResponse{Qualification: r.Qualification, Checks: r.Checks}, &pb.ListDocumentsResponse{Documents: r.Documents})
	}
	p.printQualificationChecks(r.Checks)
	if r.Qualification == nil {
		p.printWrapped(red, "No result was stored.")
	} else {
		p.printQualification(r.Qualification, r.Checks)
	}
	if len(r.Documents) == 0 {
		return nil
	}
	p.Sentence("\nThis profile excludes the rule types that the router handled incorrectly:\n")
	if err := manifest.Write(p.W, r.Documents...); err != nil {
		return err
	}
	p.Sentence("\nApply both documents: tidegate apply -f %s --reason \"measured profile\"", cmp.Or(r.File, "FILE"))
	return nil
}

// printSelectedFields merges the named fields of several messages into one object, and prints it as
// JSON or YAML.
func (p *Printer) printSelectedFields(names []string, messages ...proto.Message) error {
	all := map[string]json.RawMessage{}
	for _, m := range messages {
		raw, err := manifest.JSON(m)
		if err != nil {
			return err
		}
		if err := json.Unmarshal(raw, &all); err != nil {
			return err
		}
	}
	maps.DeleteFunc(all, func(name string, _ json.RawMessage) bool { return !slices.Contains(names, name) })
	_, err := p.PrintValueIfStructured(all)
	return err
}

// Qualification prints the stored qualification results of one router.
func (p *Printer) Qualification(r *pb.GetQualificationResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printQualificationChecks(r.GetChecks())
	p.printQualification(r.GetQualification(), r.GetChecks())
	p.warnIfStale(r.GetRead())
	return nil
}

// Qualifications prints whether and when each router was qualified.
func (p *Printer) Qualifications(r *pb.StatusResponse) error {
	if p.Format == JSON || p.Format == YAML {
		return p.printSelectedFields([]string{"qualifications", "read"}, r)
	}
	p.printQualificationTable(r.GetQualifications())
	p.warnIfStale(r.GetRead())
	return nil
}

// printClusterRouters prints the table of routers in `tidegate cluster status`. Routers that are
// not qualified come first.
func (p *Printer) printClusterRouters(all []*pb.Qualification) {
	if len(all) == 0 {
		return
	}
	urgency := []string{"failed", "incomplete", "not-qualified", "qualified"}
	shown := slices.SortedStableFunc(slices.Values(all), func(a, b *pb.Qualification) int {
		return slices.Index(urgency, a.GetState()) - slices.Index(urgency, b.GetState())
	})
	if !p.Wide {
		shown = shown[:min(len(shown), maxRoutersInStatus)]
	}
	p.Sentence("")
	p.printQualificationTable(shown)
	if len(shown) < len(all) {
		p.Sentence("and %d more: tidegate router status", len(all)-len(shown))
	}
}

func (p *Printer) printQualificationTable(all []*pb.Qualification) {
	t := &table{
		head: []string{"ROUTER", "PROFILE", "MEASURED", "QUALIFICATION"}, emptyText: "No router receives FlowSpec rules.",
		truncatable: []string{"PROFILE"},
	}
	for _, q := range all {
		t.add(cell{q.GetRouter(), bold}, cell{text: orDash(q.GetProfile())}, cell{text: p.formatShortTime(q.GetMeasured())}, qualificationCell(q))
	}
	p.printTable(t)
}

func qualificationCell(q *pb.Qualification) cell {
	c := cell{strings.ReplaceAll(q.GetState(), "-", " "), yellow}
	switch {
	case q.GetRunningBy() != "":
		c.text += "; test in progress"
	case q.GetReflector():
		c.text += " (route reflector)"
	case q.GetState() == "failed":
		c = cell{"failed " + format.Plural(int(q.GetDifferences()), "check"), red}
	case q.GetState() == "qualified":
		c = cell{"qualified", green}
		if q.GetCaveats() > 0 {
			c.text += ", " + format.Plural(int(q.GetCaveats()), "caveat")
		}
	}
	return c
}

// printQualification prints the card of a router's qualification, with its caveats and warnings.
func (p *Printer) printQualification(q *pb.Qualification, checks []*pb.QualificationCheck) {
	p.printField("router", q.GetRouter())
	p.printField("profile", q.GetProfile())
	p.printStyledField("state", qualificationCell(q))
	if q.GetMeasured() == nil {
		return
	}
	p.printField("measured", p.formatTimeAndDistance(q.GetMeasured())+" by "+q.GetBy())
	if q.GetInstallTime() != nil {
		p.printField("install", fmt.Sprintf("%s from a request to dropped packets (median)", q.GetInstallTime().AsDuration().Round(time.Millisecond)))
	}
	for _, c := range checks {
		if c.GetCaveat() && c.GetPermitted() {
			p.printWrapped(yellow, "Caveat: %s, %s: %s.", c.GetFamily(), c.GetName(), c.GetDetail())
		}
	}
	if int(q.GetDifferences()) > countFailedChecks(checks) {
		p.printWrapped(red, "Failures from an earlier run still count, because this run did not repeat those checks: "+
			"tidegate router status %s", q.GetRouter())
	}
	if q.GetState() == "incomplete" {
		p.printWrapped(yellow, "The profile permits rules that were not measured. "+
			"Each address family needs a test prefix and a path that lets all probes pass.")
	}
}

// countFailedChecks returns the number of checks in which the router mishandled a rule that its
// profile permits. Caveats are not counted.
func countFailedChecks(checks []*pb.QualificationCheck) (n int) {
	for _, c := range checks {
		differs := c.GetOutcome() != "exact" && c.GetOutcome() != "not-measured"
		if differs && c.GetPermitted() && !c.GetCaveat() {
			n++
		}
	}
	return n
}

// printQualificationChecks prints a table with one row for each type of rule that was checked,
// followed by the details of the checks. Without -o wide it omits the details of rule types that
// the router's profile excludes.
func (p *Printer) printQualificationChecks(checks []*pb.QualificationCheck) {
	t := &table{head: []string{"CHECK", "IPV4", "IPV6"}}
	var details []string
	seenBy := map[string][]*pb.QualificationCheck{}
	measured := false
	for _, c := range checks {
		row := slices.IndexFunc(t.rows, func(row []cell) bool { return row[0].text == c.GetName() })
		if row < 0 {
			row = len(t.rows)
			t.add(plainCells(c.GetName(), "-", "-")...)
		}
		column := 1
		if c.GetFamily() == "ipv6" {
			column = 2
		}
		t.rows[row][column] = checkOutcomeCell(c)
		measured = measured || c.GetOutcome() != "not-measured"
		hiddenAsExcluded := !c.GetPermitted() && !p.Wide
		if c.GetDetail() == "" || c.GetCaveat() || hiddenAsExcluded {
			continue
		}
		key := c.GetDetail()
		if c.GetOutcome() != "not-measured" {
			// Unmeasured checks are grouped by their detail, because one cause often affects many
			// of them.
			key += c.GetName() + c.GetFamily()
		}
		if seenBy[key] == nil {
			details = append(details, key)
		}
		seenBy[key] = append(seenBy[key], c)
	}
	if measured {
		p.printTable(t)
		if slices.ContainsFunc(checks, func(c *pb.QualificationCheck) bool { return !c.GetPermitted() }) {
			p.Sentence("(...): the router's current profile excludes this rule type.")
		}
		p.Sentence("")
	}
	for _, key := range details {
		p.printCheckDetail(seenBy[key])
	}
	if len(details) > 0 {
		p.Sentence("")
	}
}

// printCheckDetail prints the observation of one check, or the common reason why several checks
// were not measured.
func (p *Printer) printCheckDetail(same []*pb.QualificationCheck) {
	const mostRules = 4 // Only the check that installs many rules exceeds this limit.
	c := same[0]
	if len(same) > 1 {
		p.printWrapped(yellow, "%d checks were not measured: %s", len(same), c.GetDetail())
		return
	}
	p.printWrapped(normal, "%s, %s: %s", c.GetFamily(), c.GetName(), c.GetDetail())
	if c.GetOutcome() != "exact" && len(c.GetRules()) <= mostRules {
		for _, rule := range c.GetRules() {
			p.Sentence("    %s", rule)
		}
	}
}

func checkOutcomeCell(c *pb.QualificationCheck) cell {
	text := strings.ReplaceAll(c.GetOutcome(), "-", " ")
	switch {
	case !c.GetPermitted() && c.GetOutcome() == "not-measured":
		return cell{text: "(not used)"}
	case !c.GetPermitted():
		return cell{text: "(" + text + ")"}
	case c.GetOutcome() == "exact":
		return cell{text, green}
	case c.GetCaveat():
		return cell{"caveat", yellow}
	case c.GetOutcome() == "not-measured":
		return cell{text, yellow}
	}
	return cell{text, red}
}
