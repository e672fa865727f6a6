package output

import (
	"strings"

	"github.com/tidegate/tidegate/internal/display"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Exceptions prints the exceptions, which declare certain traffic to be legitimate.
func (p *Printer) Exceptions(r *pb.ListExceptionsResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	if len(r.GetExceptions()) == 0 {
		p.Sentence("There are no exceptions.")
	}
	for i, x := range r.GetExceptions() {
		// Print a block of labelled lines per exception, because a table would truncate the targets
		// and matches.
		if i > 0 {
			p.Sentence("")
		}
		p.printField(x.GetId(), strings.Join(x.GetTargets(), ", ")+" of "+x.GetCustomer())
		p.printListField("matches", x.GetMatches(), maxShownRules)
		p.printField("covers", display.ExceptionBounds(x.GetMaxBitsPerSecond(), x.GetMaxPacketsPerSecond(), x.GetMaxSources()))
		p.printField("from", p.formatTime(x.GetStarts()))
		p.printField("until", p.formatTime(x.GetExpires()))
		p.printField("by", oneLine(x.GetBy()+": "+x.GetReason()))
	}
	p.warnIfStale(r.GetRead())
	return nil
}

// ExceptionRemoved prints the result of removing an exception.
func (p *Printer) ExceptionRemoved(r *pb.RemoveExceptionResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printWriteResult(r)
	return nil
}

// ExceptionAdded prints the result of adding an exception, and the limits of the traffic that it
// covers.
func (p *Printer) ExceptionAdded(r *pb.AddExceptionResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printWriteResult(r)
	if x := r.GetException(); x != nil {
		p.Sentence("It covers traffic %s.", display.ExceptionBounds(x.GetMaxBitsPerSecond(), x.GetMaxPacketsPerSecond(), x.GetMaxSources()))
	}
	return nil
}
