package output

import (
	"strings"

	"github.com/tidegate/tidegate/internal/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Exceptions prints the exceptions, which declare certain traffic to be legitimate.
func (p *Printer) Exceptions(r *pb.ListExceptionsResponse) error {
	if done, err := p.message(r); done {
		return err
	}
	if len(r.GetExceptions()) == 0 {
		p.Sentence("There are no exceptions.")
	}
	for i, x := range r.GetExceptions() {
		// Print cards, because a table would truncate the targets and matches.
		if i > 0 {
			p.Sentence("")
		}
		p.line(x.GetId(), strings.Join(x.GetTargets(), ", ")+" of "+x.GetCustomer())
		p.lines("matches", x.GetMatches(), shownRules)
		p.line("covers", format.ExceptionBounds(x.GetMaxBitsPerSecond(), x.GetMaxPacketsPerSecond(), x.GetMaxSources()))
		p.line("from", p.clock(x.GetStarts()))
		p.line("until", p.clock(x.GetExpires()))
		p.line("by", oneLine(x.GetBy()+": "+x.GetReason()))
	}
	p.stale(r.GetRead())
	return nil
}

// ExceptionRemoved prints the result of removing an exception.
func (p *Printer) ExceptionRemoved(r *pb.RemoveExceptionResponse) error {
	if done, err := p.message(r); done {
		return err
	}
	p.held(r)
	return nil
}

// ExceptionAdded prints the result of adding an exception, and the limits of the traffic that it
// covers.
func (p *Printer) ExceptionAdded(r *pb.AddExceptionResponse) error {
	if done, err := p.message(r); done {
		return err
	}
	p.held(r)
	if x := r.GetException(); x != nil {
		p.Sentence("It covers traffic %s.", format.ExceptionBounds(x.GetMaxBitsPerSecond(), x.GetMaxPacketsPerSecond(), x.GetMaxSources()))
	}
	return nil
}
