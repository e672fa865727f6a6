package output

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/controller/audit"
	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Audit prints a table of audit records.
func (p *Printer) Audit(r *pb.AuditServiceListResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	t := &table{
		head: []string{"SEQ", "AT", "BY", "OUTCOME", "CHANGES", "OBJECTS", "REASON"}, emptyText: "No records.",
		wideOnly: []string{"CHANGES"}, truncatable: []string{"OBJECTS", "REASON", "OUTCOME", "BY"},
	}
	for _, rec := range r.GetRecords() {
		var kinds, words []string
		for _, c := range rec.GetChanges() {
			text := c.GetKind()
			if c.GetCount() > 1 {
				text += fmt.Sprintf("*%d", c.GetCount())
			}
			kinds = append(kinds, text)
			words = append(words, display.ChangeKind(c.GetKind()))
		}
		at, changes := p.formatShortTime(rec.GetAt()), strings.Join(kinds, " ")
		outcome, _ := display.Event(rec.GetOutcome(), "")
		outcome = cmp.Or(rec.GetNote(), outcome)
		if p.Wide {
			at = p.formatTime(rec.GetAt())
		}
		objects := describeAuditSubjects(rec)
		if rec.GetMore() > 0 {
			objects += fmt.Sprintf(" +%d", rec.GetMore())
		}
		t.add(plainCells(fmt.Sprint(rec.GetSeq()), at, rec.GetBy(), cmp.Or(outcome, firstAndCount(words)), changes, orDash(objects), orDash(display.AuditReason(rec.GetBy(), rec.GetReason())))...)
	}
	p.printTable(t)
	for _, rec := range r.GetRecords() {
		if p.Wide && len(rec.GetDifferences()) > 0 {
			p.Sentence("%d:\n  %s", rec.GetSeq(), strings.Join(rec.GetDifferences(), "\n  "))
		}
	}
	if r.GetMore() {
		p.Sentence("More records exist: select them with --limit, --since and --by.")
	}
	if r.GetOldest() > 1 {
		p.Sentence("The cluster holds records from %d on; older ones are in the nodes' audit files.", r.GetOldest())
	}
	p.warnIfStale(r.GetRead())
	return nil
}

// describeAuditSubjects lists the objects of an audit record. A mitigation or an incident comes with
// its first target and its customer.
func describeAuditSubjects(rec *pb.AuditRecord) string {
	var out []string
	for _, s := range rec.GetSubjects() {
		text := s.GetKind() + "/" + s.GetName()
		if targets := s.GetTargets(); len(targets) > 0 {
			first := targets[0]
			if more := s.GetTargetCount() - 1; more > 0 {
				first += fmt.Sprintf(" +%d", more)
			}
			text = s.GetName() + " (" + joinNonEmpty(" of ", first, s.GetCustomer()) + ")"
		}
		out = append(out, text)
	}
	return cmp.Or(strings.Join(out, " "), strings.Join(rec.GetObjects(), " "))
}

// AuditVerified prints the result of a node's verification of the audit chain, and reports whether
// all checks passed. If seq is positive, it is the sequence number of the last record in an audit
// file, and the output also states whether that record matches the cluster's copy.
func (p *Printer) AuditVerified(r *pb.VerifyResponse, seq uint64) (ok bool, err error) {
	match, good := describeAuditMatch(r, seq)
	ok = good && r.GetProblem() == "" && r.GetFileProblem() == ""
	if done, err := p.printIfStructured(r); done {
		return ok, err
	}
	if r.GetHead() == nil {
		p.Sentence("The cluster has no audit records yet.")
		return ok, nil
	}
	p.printField("cluster", fmt.Sprintf("%s of %d checked, starting at record %d; the newest was written at %s",
		format.Plural(int(r.GetChecked()), "record"), r.GetHead().GetSeq(), r.GetOldest(), p.formatTime(r.GetHead().GetAt())))
	p.printField("hash", r.GetHead().GetHash())
	if r.GetProblem() != "" {
		p.printStyledField("problem", cell{r.GetProblem(), red})
	}
	file := fmt.Sprintf("written up to record %d", r.GetFileSeq())
	if r.GetFileProblem() != "" {
		p.printStyledField("file of "+r.GetRead().GetNode(), cell{file + "; " + r.GetFileProblem(), red})
	} else {
		p.printField("file of "+r.GetRead().GetNode(), file)
	}
	if seq > 0 {
		t := green
		if !good {
			t = red
		}
		p.printStyledField("compared", cell{match, t})
	}
	return ok, nil
}

// describeAuditMatch describes how record seq of an audit file compares with the cluster's record.
// The result ok is true if they match or no comparison was made.
func describeAuditMatch(r *pb.VerifyResponse, seq uint64) (text string, ok bool) {
	head := r.GetHead().GetSeq()
	switch r.GetMatch() {
	case pb.AuditMatch_AUDIT_MATCH_SAME:
		if head > seq {
			return fmt.Sprintf("record %d matches the cluster's, but the cluster has %s: the file was copied earlier or truncated",
				seq, format.Plural(int(head-seq), "newer record")), true
		}
		return fmt.Sprintf("record %d matches the cluster's newest record", seq), true
	case pb.AuditMatch_AUDIT_MATCH_OTHER:
		return fmt.Sprintf("record %d does NOT match the cluster's: the file was rewritten", seq), false
	case pb.AuditMatch_AUDIT_MATCH_TOO_OLD:
		return fmt.Sprintf("record %d is older than the cluster's oldest record (%d), so the file is old or was truncated: "+
			"compare it with another node's audit file", seq, r.GetOldest()), false
	case pb.AuditMatch_AUDIT_MATCH_AHEAD:
		return fmt.Sprintf("the cluster has no record %d: its newest is %d", seq, head), false
	default:
		return "", true
	}
}

// AuditFiles prints the result of verifying audit files, and reports whether they are intact.
// Missing records count as a failure unless allowGaps is true.
func (p *Printer) AuditFiles(r *audit.Report, allowGaps bool) (ok bool, err error) {
	gapsAcceptable := allowGaps || len(r.Gaps) == 0
	ok = len(r.Problems) == 0 && !r.Torn && gapsAcceptable
	value := map[string]any{"ok": ok, "lines": r.Lines, "records": r.Records, "refusals": r.Refused, "torn": r.Torn, "gaps": r.Gaps, "problems": r.Problems}
	if r.Last != nil {
		value["first"] = r.First.Seq
		value["last"] = r.Last.Seq
		value["hash"] = audit.Digest(r.Last.Hash)
	}
	if done, err := p.PrintValueIfStructured(value); done {
		return ok, err
	}
	text := fmt.Sprintf("%s, %s", format.Plural(r.Lines, "line"), format.Plural(r.Records, "record"))
	if r.Last != nil {
		text += fmt.Sprintf(" from %d to %d", r.First.Seq, r.Last.Seq)
	}
	p.printField("file", text+fmt.Sprintf(", %s counted", format.Plural(r.Refused, "refusal")))
	for _, pr := range r.Problems {
		p.printStyledField("changed", cell{pr.String(), red})
	}
	if r.More > 0 {
		p.printField(" ", fmt.Sprintf("and %d more", r.More))
	}
	for _, g := range r.Gaps {
		p.printStyledField("missing", cell{fmt.Sprintf("records %d to %d: %s", g.From, g.To, g.Why), yellow})
	}
	if r.Torn {
		p.printStyledField("cut off", cell{
			"the last line is incomplete: the node stopped while writing it, or the file was truncated",
			red,
		})
	}
	if ok {
		p.printStyledField("order", cell{"no line was changed, removed, added or moved", green})
	}
	return ok, nil
}
