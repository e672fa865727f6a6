package main

import (
	"cmp"
	"context"
	"fmt"
	"math"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/importer"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const adoptCapacityLong = `Sets the capacity in a customer's document to the value measured while its line was
congested. tidegate customer traffic ID shows this value. Imports keep it until the
capacity in their source changes. If you apply files that you wrote, update them too.

  tidegate customer adopt-capacity uni-a`

func (a *app) customerAdoptCapacityCommand() *cobra.Command {
	var w writeFlags
	cmd := a.newCommand("adopt-capacity ID", "store a customer's measured capacity in the inventory", adoptCapacityLong, exactArgs("ID"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			// Read from the leader: applying a stale document from a follower would undo a later
			// change.
			a.consistent = true
			var document *pb.Document
			err := a.withClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) (err error) {
				document, err = documentWithMeasuredCapacity(ctx, c, args[0])
				return err
			})
			if err != nil {
				return err
			}
			change := fmt.Sprintf("the measured capacity of %s is %s", args[0], document.GetCustomer().GetCapacity())
			a.printNotice(change)
			return a.applyDocuments(ctx, p, &pb.ApplyRequest{RequestId: w.ensureRequestID(a), Reason: cmp.Or(w.reason, change), Documents: []*pb.Document{document}}, nil)
		})
	w.addFlags(cmd)
	cmd.Flags().Lookup("reason").Usage = "reason for the change (default: a note with the measured capacity)"
	return cmd
}

// documentWithMeasuredCapacity fetches a customer's document and sets its capacity to the measured
// value, rounded up to whole Mbit/s. It fails if no usable measurement exists.
func documentWithMeasuredCapacity(ctx context.Context, c *client.Client, id string) (*pb.Document, error) {
	status, err := c.Detection.GetDetection(ctx, &pb.GetDetectionRequest{Customer: id})
	if err != nil {
		return nil, err
	}
	stored, err := c.GetDocument(ctx, &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Customer", Name: id}})
	if err != nil {
		return nil, err
	}
	for _, row := range status.GetCustomers() {
		if collectorhealth.DescribeLine(row.GetLine()).Adoptable {
			measured := fmt.Sprintf("%.0fMbps", math.Ceil(row.GetLine().GetCapacityBitsPerSecond()/1e6))
			importer.AdoptCapacity(stored.GetDocument().GetCustomer(), measured)
			return stored.GetDocument(), nil
		}
	}
	return nil, fmt.Errorf("cannot adopt the capacity of %q: no working collector has measured it; "+
		"a measurement requires probes or port counters, and an attack that congests the line", id)
}
