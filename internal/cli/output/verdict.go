package output

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// VerdictName returns the lowercase name of a verdict kind, such as "refused".
func VerdictName(k pb.VerdictKind) string {
	return strings.ToLower(strings.TrimPrefix(k.String(), "VERDICT_KIND_"))
}

func verdictStyle(k pb.VerdictKind) cellStyle {
	switch k {
	case pb.VerdictKind_VERDICT_KIND_MITIGATED, pb.VerdictKind_VERDICT_KIND_MERGED, pb.VerdictKind_VERDICT_KIND_ENDED:
		return green
	case pb.VerdictKind_VERDICT_KIND_REFUSED:
		return red
	case pb.VerdictKind_VERDICT_KIND_RETRY, pb.VerdictKind_VERDICT_KIND_PENDING:
		return yellow
	default:
		return normal
	}
}

// showsReasonCode reports whether verdicts of kind k are printed with their reason code. These
// kinds mean that no action was taken, or none yet, so the user may want to look up the code.
func showsReasonCode(k pb.VerdictKind) bool {
	switch k {
	case pb.VerdictKind_VERDICT_KIND_REFUSED, pb.VerdictKind_VERDICT_KIND_OBSERVED, pb.VerdictKind_VERDICT_KIND_RETRY, pb.VerdictKind_VERDICT_KIND_PENDING:
		return true
	default:
		return false
	}
}

// printVerdict prints a verdict's kind, text, field violations and caution as labelled lines.
func (p *Printer) printVerdict(v *pb.Verdict) {
	if v == nil || v.GetKind() == pb.VerdictKind_VERDICT_KIND_UNSPECIFIED {
		return
	}
	word := VerdictName(v.GetKind())
	if v.GetCode() != "" && showsReasonCode(v.GetKind()) {
		word += " (" + v.GetCode() + ")"
	}
	p.printStyledField("verdict", cell{word, verdictStyle(v.GetKind())})
	text := v.GetText()
	if v.GetCaution() != "" {
		// If the text advises an ACL, the caution says that a full circuit makes it useless.
		text = format.WithoutACLAdvice(text)
	}
	p.printField(" ", text)
	for _, f := range v.GetViolations() {
		if !strings.Contains(v.GetText(), f.GetProblem()) {
			p.printField(" ", DescribeViolation(f))
		}
	}
	if v.GetCaution() != "" {
		p.Caution(v.GetCaution() + ".")
	}
}

// DescribeViolation returns one line with the problem of a field and how to fix it.
func DescribeViolation(f *pb.FieldViolation) string {
	return reason.Violation{Document: f.GetDocument(), Field: f.GetField(), Problem: f.GetProblem(), Fix: f.GetFix()}.String()
}

// SignalVerdicts prints the verdicts on a batch of reported signals.
func (p *Printer) SignalVerdicts(r *pb.ReportResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	for _, v := range r.GetVerdicts() {
		p.printVerdict(v)
		if v.GetMitigation() != "" {
			p.printField("mitigation", v.GetMitigation())
		}
		if v.GetRetryAfter() != nil {
			p.printField("retry after", formatProtoDuration(v.GetRetryAfter()))
		}
	}
	return nil
}

// Vector is one entry of `tidegate signal vectors`.
type Vector struct {
	Name        string `json:"name"`
	Families    string `json:"families,omitempty"`
	Description string `json:"description"`
}

// Vectors prints the known vectors.
func (p *Printer) Vectors(vs []Vector) error {
	if done, err := p.PrintValueIfStructured(vs); done {
		return err
	}
	t := &table{head: []string{"VECTOR", "FAMILIES", "DESCRIPTION"}, emptyText: "No vectors.", truncatable: []string{"DESCRIPTION"}}
	for _, v := range vs {
		t.add(cell{v.Name, bold}, cell{text: v.Families}, cell{text: v.Description})
	}
	p.printTable(t)
	return nil
}

// Version holds the versions of the program and of Go, and the platform of the build.
type Version struct {
	Version string `json:"version"`
	Go      string `json:"go"`
	System  string `json:"system"`
}

// Version prints the version of the program.
func (p *Printer) Version(v Version) error {
	if done, err := p.PrintValueIfStructured(v); done {
		return err
	}
	fmt.Fprintf(p.W, "tidegate %s (%s, %s)\n", v.Version, v.Go, v.System)
	return nil
}

// SignalPreviewed prints the verdict and the mitigations that a signal would produce.
func (p *Printer) SignalPreviewed(r *pb.SignalServicePreviewResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.Sentence("Preview: nothing was changed.")
	p.printVerdict(r.GetVerdict())
	for _, m := range r.GetMitigations() {
		// printVerdict has printed the verdict's caution. Pass it as the text of a verdict, so that
		// printCautions does not repeat it.
		notes := p.printCautions(&pb.Verdict{Text: r.GetVerdict().GetCaution()}, m)
		if !p.Wide {
			p.printField("action", summarizeMitigation(m))
		}
		p.printBriefCard(m, notes, maxShownRules)
	}
	p.warnIfStale(r.GetRead())
	return nil
}
