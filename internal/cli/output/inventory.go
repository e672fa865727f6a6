package output

import (
	"cmp"
	"fmt"
	"iter"
	"strings"

	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxShownRemovals is the number of removed prefixes, or of documents per kind of change, that a
// plan lists before it summarises the rest as a count.
const maxShownRemovals = 20

// Planned prints the changes that an apply would make.
func (p *Printer) Planned(r *pb.PlanResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.Sentence("Plan: nothing was changed.")
	if k := r.GetVerdict().GetKind(); k == pb.VerdictKind_VERDICT_KIND_REFUSED || k == pb.VerdictKind_VERDICT_KIND_PENDING {
		p.printVerdict(r.GetVerdict())
	}
	p.printPlan(r.GetPlan(), true, r.GetStillCarried()...)
	return nil
}

// Applied prints the changes that an apply made, or its plan if it awaits approval.
func (p *Printer) Applied(r *pb.ApplyResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	if r.GetVerdict() != nil { // A verdict is present only if the apply awaits approval.
		p.Sentence("Nothing was changed yet.")
		p.printVerdict(r.GetVerdict())
		p.printPlan(r.GetPlan(), true)
		p.printWriteInfo(r.GetWrite())
		return nil
	}
	p.printPlan(r.GetPlan(), false, r.GetStillCarried()...)
	p.printWriteInfo(r.GetWrite())
	return nil
}

// printPlan prints the totals of a plan, its effects on mitigations and routers, and the affected
// documents. If dryRun is true, it words them as changes that have not been made yet.
func (p *Printer) printPlan(pl *pb.Plan, dryRun bool, carriers ...*pb.Carrier) {
	if pl == nil {
		return
	}
	p.Sentence("%s added, %d changed, %d removed, %d unchanged; links %d -> %d.", format.Plural(len(pl.GetAdded()), "document"),
		len(pl.GetChanged()), len(pl.GetRemoved()), pl.GetUnchanged(), pl.GetLinksBefore(), pl.GetLinksAfter())
	p.printListField("links gone", pl.GetLinksRemoved(), maxShownRemovals)
	p.printListField("space gone", pl.GetProtectedRemoved(), maxShownRemovals)
	if n := pl.GetRemovalsToAllow(); n > 0 && dryRun {
		p.Sentence("%s", p.colourize(cell{fmt.Sprintf("This removes protection: apply needs --allow-removals %d.", n), yellow}))
	}
	narrowed, ended := "Narrowed, because protection was added", "Ended, because no target is left to mitigate"
	if dryRun {
		narrowed, ended = "Would be narrowed, because protection is added", "Would end, because no target is left to mitigate"
	}
	if m := pl.GetNarrowed(); len(m) > 0 {
		p.printWrapped(yellow, "%s: %s.", narrowed, strings.Join(m, ", "))
	}
	if m := pl.GetEnded(); len(m) > 0 {
		p.printWrapped(yellow, "%s: %s.", ended, strings.Join(m, ", "))
	}
	for i, text := range pl.GetGivesUp() {
		if i == maxShownRules {
			p.Caution(fmt.Sprintf("%d more mitigations let more traffic through than before (-o json prints all).", len(pl.GetGivesUp())-i))
			break
		}
		p.Caution("more traffic passes than before: " + text + ".")
	}
	if m := pl.GetUnenforced(); len(m) > 0 {
		p.Caution(fmt.Sprintf("after this change no router receives the rules of %s, and nothing enforces them.", strings.Join(m, ", ")))
	}
	if r := pl.GetResets(); len(r) > 0 {
		p.Caution(fmt.Sprintf("this resets the BGP sessions of every node with %s. "+
			"Those routers have no rules until the sessions are up again.", strings.Join(r, "; ")))
	}
	for _, c := range pl.GetCautions() {
		p.Caution(c + ".")
	}
	if g := pl.GetGroupsGone(); len(g) > 0 {
		p.Caution(fmt.Sprintf("this removes the last router of %s: mitigations that apply only to that group reach no router.",
			strings.Join(g, ", ")))
	}
	if dryRun {
		p.warnNodesWithStaleRules(carriers, "would keep announcing the rules that this change narrows or ends")
	} else {
		p.warnNodesWithStaleRules(carriers, "may carry the old rules")
	}
	p.printPlanDocuments(pl)
}

func (p *Printer) printPlanDocuments(pl *pb.Plan) {
	for _, part := range []struct {
		word  string
		style cellStyle
		refs  []*pb.DocumentRef
	}{{"add", green, pl.GetAdded()}, {"change", yellow, pl.GetChanged()}, {"remove", red, pl.GetRemoved()}} {
		for i, ref := range part.refs {
			if !p.Wide && i == maxShownRemovals && len(part.refs) > maxShownRemovals+1 {
				p.Sentence("  %s  and %d more (-o wide prints all)", part.word, len(part.refs)-i)
				break
			}
			p.Sentence("  %s%s %s %s", p.colourize(cell{part.word, part.style}), strings.Repeat(" ", 6-len(part.word)), ref.GetKind(), ref.GetName())
			if part.word == "change" {
				p.printFieldChanges(pl, ref)
			}
		}
	}
}

// printFieldChanges prints the old and new values of the changed fields of one document, one field
// per line.
func (p *Printer) printFieldChanges(pl *pb.Plan, ref *pb.DocumentRef) {
	n := 0
	for _, d := range pl.GetDifferences() {
		if d.GetDocument().GetKind() != ref.GetKind() || d.GetDocument().GetName() != ref.GetName() {
			continue
		}
		n++
		if n > maxShownRules {
			p.Sentence("           and more fields (-o json prints all)")
			return
		}
		p.Sentence("           %s: %s -> %s", d.GetField(), truncate(orNone(d.GetWas()), maxValueWidth), truncate(orNone(d.GetNow()), maxValueWidth))
	}
}

// maxValueWidth is the number of characters to which printFieldChanges truncates a value.
const maxValueWidth = 80

func orNone(s string) string {
	if s == "" {
		return "(none)"
	}
	return s
}

// Customers prints a list of customers, page by page as the pages arrive.
func (p *Printer) Customers(pages iter.Seq2[*pb.ListDocumentsResponse, error]) error {
	if p.Format != Table {
		return printEncodedPages(p, pages, withoutDocuments)
	}
	t := &table{
		head: []string{"ID", "NAME", "OFFICIAL", "LINKS", "WITHIN", "CONTACT"}, emptyText: "No customers.",
		optional: []string{"WITHIN", "CONTACT"}, truncatable: []string{"NAME"},
	}
	return p.printDocumentTable(t, pages, func(d *pb.Document) {
		if c := d.GetCustomer(); c != nil {
			t.add(cell{c.GetId(), bold}, cell{text: orDash(c.GetName())}, cell{text: firstAndCount(c.GetOfficial())},
				cell{text: fmt.Sprint(len(c.GetLinks()))}, cell{text: orDash(c.GetWithin())}, cell{text: firstAndCount(c.GetContacts())})
		}
	})
}

// withoutDocuments returns the metadata of the latest page, which is the argument now, without its
// documents or page token. It is a callback for printEncodedPages.
func withoutDocuments(_, now *pb.ListDocumentsResponse) *pb.ListDocumentsResponse {
	return &pb.ListDocumentsResponse{Read: now.GetRead()}
}

// printDocumentTable prints t page by page. It calls add for each document, which may add a row to
// t.
func (p *Printer) printDocumentTable(t *table, pages iter.Seq2[*pb.ListDocumentsResponse, error], add func(*pb.Document)) error {
	var last *pb.ListDocumentsResponse
	for r, err := range pages {
		if err != nil {
			return err
		}
		for _, d := range r.GetDocuments() {
			add(d)
		}
		p.flushRows(t)
		last = r
	}
	p.printTable(t)
	p.warnIfStale(last.GetRead())
	return nil
}

// Customer prints one customer. The table format lists its links with their measured states.
func (p *Printer) Customer(r *pb.GetDocumentResponse, links []*pb.LinkRecord) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	c := r.GetDocument().GetCustomer()
	p.printField("customer", c.GetId())
	p.printField("name", c.GetName())
	p.printListField("official", c.GetOfficial(), 0)
	p.printField("within", c.GetWithin())
	p.printListField("contacts", c.GetContacts(), 0)
	p.printField("mail to", strings.Join(c.GetMail().GetTo(), ", "))
	p.printField("language", c.GetMail().GetLanguage())
	p.printField("quiet hours", c.GetMail().GetQuietHours())
	if n := c.GetMaxMitigations(); n > 0 {
		p.printField("quota", format.Plural(int(n), "active mitigation"))
	}
	if n := c.GetMaxRules(); n > 0 {
		p.printField("quota", format.Plural(int(n), "rule"))
	}
	p.printMitigationSettings(c)
	p.printListField("services", describeServices(c), 0)
	if len(links) > 0 {
		p.Sentence("")
		t := &table{head: []string{"LINK", "PE", "INTERFACE", "BLOCK", "STATE"}, truncatable: []string{"BLOCK", "INTERFACE", "PE"}}
		for _, l := range links {
			row := plainCells(l.GetPrefix(), orDash(l.GetPe()), orDash(l.GetInterface()), orDash(l.GetBlock()))
			t.add(append(row, cell{linkUseName(l.GetUse()), linkUseStyle(l.GetUse())})...)
		}
		p.printTable(t)
	}
	p.warnIfStale(r.GetRead())
	return nil
}

// describeServices returns one line for each of the customer's services, with its protocol, ports,
// prefixes and note.
func describeServices(c *pb.Customer) []string {
	var out []string
	for _, s := range c.GetServices() {
		text := s.GetProtocol()
		if len(s.GetPorts()) > 0 {
			text += "/" + strings.Join(s.GetPorts(), ",")
		}
		if len(s.GetPrefixes()) > 0 {
			text += " at " + strings.Join(s.GetPrefixes(), ", ")
		}
		if s.GetNote() != "" {
			text += " (" + s.GetNote() + ")"
		}
		out = append(out, text)
	}
	return out
}

// Lookup prints whether tidegate may act on traffic to an address, and why. For a customer's link
// it adds advice on handling an attack.
func (p *Printer) Lookup(r *pb.LookupResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printWrapped(normal, "%s", r.GetText())
	if l := r.GetLink(); l != nil && r.GetLinkCustomer() != "" {
		at := strings.TrimSpace(l.GetPe() + " " + l.GetInterface())
		if at != "" {
			at = "The link is at " + at + ". "
		}
		p.printWrapped(normal, "%sIf it is attacked, call the contacts listed by tidegate customer show %s; "+
			"see docs/guide/on-call.md#a-link-is-attacked for the options.", at, r.GetLinkCustomer())
	}
	p.warnNodesWithStaleRules(r.GetStillCarried(), "may carry such a rule")
	p.warnIfStale(r.GetRead())
	return nil
}

// Document prints one document. Unless the format is JSON, it prints the YAML that `tidegate apply`
// accepts.
func (p *Printer) Document(r *pb.GetDocumentResponse) error {
	if p.Format == JSON {
		_, err := p.printIfStructured(r)
		return err
	}
	return manifest.Write(p.W, r.GetDocument())
}

// Documents prints a list of documents. The YAML format is the one that `tidegate apply` accepts,
// so the output can serve as a copy of the inventory.
func (p *Printer) Documents(r *pb.ListDocumentsResponse) error { return p.DocumentPages(singlePage(r)) }

// DocumentPages is like Documents for a paginated response. It prints each page as it arrives.
func (p *Printer) DocumentPages(pages iter.Seq2[*pb.ListDocumentsResponse, error]) error {
	switch p.Format {
	case JSON:
		return printEncodedPages(p, pages, withoutDocuments)
	case YAML:
		some := false
		for r, err := range pages {
			if err != nil {
				return err
			}
			if some && len(r.GetDocuments()) > 0 {
				p.Sentence("---")
			}
			if err := manifest.Write(p.W, r.GetDocuments()...); err != nil {
				return err
			}
			some = some || len(r.GetDocuments()) > 0
		}
		return nil
	case Table:
	}
	t := &table{head: []string{"KIND", "NAME", "WHAT"}, emptyText: "No documents.", truncatable: []string{"WHAT"}}
	return p.printDocumentTable(t, pages, func(d *pb.Document) {
		kind, name, what := DescribeDocument(d)
		t.add(cell{text: kind}, cell{name, bold}, cell{text: what})
	})
}

// DescribeDocument returns the kind and name of d, and a one-line summary of its contents.
func DescribeDocument(d *pb.Document) (kind, name, summary string) {
	switch v := d.GetDocument().(type) {
	case *pb.Document_Customer:
		c := v.Customer
		return "Customer", c.GetId(), fmt.Sprintf("%s, %s", firstAndCount(c.GetOfficial()), format.Plural(len(c.GetLinks()), "link"))
	case *pb.Document_ProtectedBlock:
		b := v.ProtectedBlock
		return "ProtectedBlock", b.GetName(), fmt.Sprintf("%s, %s", b.GetPurpose(), firstAndCount(b.GetPrefixes()))
	case *pb.Document_Router:
		r := v.Router
		place := "group " + orDash(r.GetGroup())
		if r.GetCarries() == "upstream" {
			place = "carries upstream" // An upstream router belongs to no group.
		}
		return "Router", r.GetName(), fmt.Sprintf("%s, AS %d, %s", r.GetAddress(), r.GetAsn(), place)
	case *pb.Document_Upstream:
		u := v.Upstream
		var routers []string
		for _, r := range u.GetRouters() {
			routers = append(routers, r.GetRouter())
		}
		summary = fmt.Sprintf("%s, through %s", cmp.Or(u.GetCapacity(), "no capacity"), firstAndCount(routers))
		if u.GetAsn() != 0 { // A circuit that is only monitored needs no ASN.
			summary = fmt.Sprintf("AS %d, %s", u.GetAsn(), summary)
		}
		return "Upstream", u.GetName(), summary
	case *pb.Document_Network:
		return "Network", v.Network.GetName(), firstAndCount(v.Network.GetAggregates())
	case *pb.Document_Profile:
		return "Profile", v.Profile.GetName(), "restricts " + v.Profile.GetBase()
	case *pb.Document_Scrubber:
		return "Scrubber", v.Scrubber.GetName(), v.Scrubber.GetCapacity() + ", health check " + v.Scrubber.GetHealthCheck().GetUrl()
	case *pb.Document_Policy:
		q := v.Policy
		vectors := "every vector"
		if len(q.GetVectors()) > 0 {
			vectors = strings.Join(q.GetVectors(), ", ")
		}
		return "Policy", q.GetName(), fmt.Sprintf("priority %d: %s: %s", q.GetPriority(), vectors, describePolicyAction(q))
	case *pb.Document_Safeguards:
		return "Safeguards", v.Safeguards.GetName(), ""
	case *pb.Document_Detector:
		return "Detector", v.Detector.GetName(), fmt.Sprintf("trust %v", v.Detector.GetTrust())
	default:
		return "?", "?", ""
	}
}
