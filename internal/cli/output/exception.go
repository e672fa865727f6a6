package output

import (
	"strings"

	"github.com/tidegate/tidegate/internal/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Exceptions prints the traffic that was declared legitimate.
func (p *Printer) Exceptions(r *pb.ListExceptionsResponse) error {
	if done, err := p.message(r); done {
		return err
	}
	t := &table{
		head:     []string{"ID", "CUSTOMER", "TARGETS", "MATCHES", "COVERS", "FROM", "UNTIL", "BY", "REASON"},
		empty:    "There are no exceptions.",
		optional: []string{"BY", "REASON"},
		elastic:  []string{"REASON", "BY", "MATCHES", "TARGETS"},
	}
	for _, x := range r.GetExceptions() {
		t.add(cell{x.GetId(), bold}, cell{text: x.GetCustomer()}, cell{text: strings.Join(x.GetTargets(), ", ")},
			cell{text: strings.Join(x.GetMatches(), "; ")},
			cell{text: format.ExceptionBounds(x.GetMaxBitsPerSecond(), x.GetMaxPacketsPerSecond(), x.GetMaxSources())},
			cell{text: orDash(p.clock(x.GetStarts()))}, cell{text: p.clock(x.GetExpires())}, cell{text: x.GetBy()},
			cell{text: orDash(x.GetReason())})
	}
	p.table(t)
	p.stale(r.GetRead())
	return nil
}

// ExceptionRemoved prints the answer to the removal of an exception.
func (p *Printer) ExceptionRemoved(r *pb.RemoveExceptionResponse) error {
	if done, err := p.message(r); done {
		return err
	}
	p.held(r)
	return nil
}

// ExceptionAdded prints the answer to a planned exception.
func (p *Printer) ExceptionAdded(r *pb.AddExceptionResponse) error {
	if done, err := p.message(r); done {
		return err
	}
	p.held(r)
	return nil
}
