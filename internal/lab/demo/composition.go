package demo

import (
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// showComposition prints the most frequent header values in the resolver's traffic, from the same
// data as `tidegate attack show -o wide`, and checks them.
func (d *demo) showComposition(ctx context.Context) error {
	var composition []*pb.Breakdown
	if err := poll(ctx, listInterval, "the attack's composition", func(ctx context.Context) (bool, error) {
		r, err := d.operator.Traffic.GetAttack(ctx, &pb.GetAttackRequest{Target: resolver})
		if status.Code(err) == codes.NotFound { // a follower may still lag behind
			return false, nil
		}
		composition = r.GetSummary().GetComposition()
		return len(composition) > 0, err
	}); err != nil {
		return err
	}
	d.screen.printFact(`The most frequent values among its packets, from "tidegate attack show -o wide":`)
	const columns = "%-18s %-16s %17s %7s"
	d.screen.printRow(columns, "BY", "VALUE", "DURING THE ATTACK", "USUAL")
	for _, dimension := range []string{"protocol", "source_port", "packet_size", "interface"} {
		if part := mostFrequentPart(composition, dimension); part != nil {
			d.screen.printRow(columns, display.BreakdownHeading(dimension), part.GetValue(), format.Percent(part.GetShare()), format.Percent(part.GetUsualShare()))
		}
	}
	return d.checkComposition(composition)
}

// checkComposition checks that a composition reflects the exported traffic: DNS responses from the
// normal source port, but with packet sizes that do not occur in the resolver's baseline.
func (d *demo) checkComposition(composition []*pb.Breakdown) error {
	port := mostFrequentPart(composition, "source_port")
	size := mostFrequentPart(composition, "packet_size")
	usualPort := port.GetValue() == "udp/53" && port.GetUsualShare() >= requiredShare
	newSize := size != nil && size.UsualShare != nil && size.GetUsualShare() == 0
	return d.screen.check(usualPort && newSize, "The packet size distinguishes the attack from normal DNS responses. The source port does not.")
}

// mostFrequentPart returns the most frequent value of a dimension, or nil if the composition lacks
// the dimension.
func mostFrequentPart(composition []*pb.Breakdown, dimension string) *pb.TrafficPart {
	i := slices.IndexFunc(composition, func(b *pb.Breakdown) bool { return b.GetDimension() == dimension })
	if i < 0 || len(composition[i].GetParts()) == 0 {
		return nil
	}
	return composition[i].GetParts()[0]
}
