package output

import (
	"fmt"
	"io"

	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TransitRequest prints the request to a provider exactly as it should be sent. The notes for the
// operator go to the writer notes.
func (p *Printer) TransitRequest(r *pb.AnalyzeTransitResponse, notes io.Writer) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	for _, note := range r.GetNotes() {
		fmt.Fprintf(notes, "Note: %s.\n", note)
	}
	switch {
	case r.GetRequest() != "":
		_, err := fmt.Fprint(p.W, r.GetRequest())
		return err
	case len(r.GetFloods()) > 0:
		return fmt.Errorf("no filter is safe against the floods from %s: omit --format for a message that asks the provider for help", r.GetUpstream())
	}
	p.Sentence("There is nothing to request: the flow samples show no flood in the %s from %s. Of that, %s exceeds the usual traffic.",
		format.Rate(r.GetReceivedBitsPerSecond()), r.GetUpstream(), format.Rate(r.GetUnexplainedBitsPerSecond()))
	return nil
}
