package output

import (
	"fmt"
	"io"
	"slices"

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
	if r.GetRequest() == "" {
		fmt.Fprintf(notes, "There is nothing to request: the flow samples show no flood in the %s from %s. Of that, %s exceeds the usual traffic.\n",
			format.Rate(r.GetReceivedBitsPerSecond()), r.GetUpstream(), format.Rate(r.GetUnexplainedBitsPerSecond()))
	}
	_, err := fmt.Fprint(p.W, r.GetRequest())
	return err
}

// ProviderRemoval is like TransitRequest for the request to remove the filters.
func (p *Printer) ProviderRemoval(r *pb.ListProviderRequestsResponse, notes io.Writer) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	switch {
	case r.GetRemoval() == "":
		fmt.Fprintf(notes, "No filters that tidegate has requested from %s remain to be removed.\n", r.GetUpstream())
	case !r.GetProgress().GetRemovalDue():
		fmt.Fprintf(notes, "Note: the floods may continue behind the filters, so ask the provider first. %s\n", r.GetProgress().GetCircuit())
	}
	_, err := fmt.Fprint(p.W, r.GetRemoval())
	return err
}

// ProviderRequestSent prints what has become of a request to a provider. The sentences go to the
// writer notes, because the request is on standard output.
func (p *Printer) ProviderRequestSent(r *pb.SendProviderRequestResponse, notes io.Writer) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	request := r.GetRequest()
	out := *p
	out.W = notes
	if r.GetWrite().GetRepeatedRequest() {
		out.printWrapped(normal, "Nothing was sent now: this request ID belongs to request %d, whose text may differ from the above.", request.GetNumber())
	}
	for _, sentence := range r.GetProgress().GetDelivery() {
		out.printWrapped(normal, "%s", sentence)
	}
	if request.GetDelivered() && !request.GetRemove() {
		out.printWrapped(normal, "Call the provider too. See whether the circuit recovers with: tidegate upstream show %s", request.GetUpstream())
	}
	return nil
}

// addProviderProgress appends what has become of the latest request to a provider, which may be nil.
func (c *card) addProviderProgress(progress *pb.ProviderProgress) {
	if progress != nil {
		c.add("Request", append(slices.Clone(progress.GetDelivery()), progress.GetCircuit())...)
	}
}
