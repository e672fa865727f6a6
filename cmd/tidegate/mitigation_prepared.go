package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// loadPreparedRules sets the targets, match and action from the prepared rules of the attack that
// --prepared names. It fails if any of these was also given as a flag.
func (f *startFlags) takePrepared(ctx context.Context, c *client.Client) error {
	hasMatch := f.vector != "" || f.match != ""
	if len(f.targets) > 0 || hasMatch || len(f.actions()) > 0 {
		return &client.UsageError{Text: "--prepared brings its own targets, matches and action; leave those flags out"}
	}
	list, err := c.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Limit: api.MaxListed})
	if err != nil {
		return err
	}
	found := slices.DeleteFunc(list.GetAttacks(), func(a *pb.Attack) bool {
		return !incident.HasID(a, f.prepared) || a.GetPrepared() == nil
	})
	if len(found) != 1 {
		text := fmt.Sprintf("no single attack %q has prepared rules now: it may be over or mitigated; see tidegate attack list", f.prepared)
		return &client.RefusedError{Verdict: &pb.Verdict{Code: "unknown_attack", Text: text}}
	}
	f.preparedFor = found[0]
	order := found[0].GetPrepared()
	f.targets = order.GetTargets()
	f.match = order.GetMatch()
	f.action.Discard = order.GetAction().GetDiscard()
	f.action.Rate = order.GetAction().GetRate()
	return nil
}
