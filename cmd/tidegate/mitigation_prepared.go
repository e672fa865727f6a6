package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/internal/cli/client"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// loadPreparedRules sets the targets, match and action from the prepared rules of the attack that
// --prepared names. It fails if any of these was also given as a flag.
func (f *startFlags) loadPreparedRules(ctx context.Context, c *client.Client) error {
	hasMatch := f.vector != "" || f.match != ""
	if len(f.targets) > 0 || hasMatch || len(f.givenActionFlags()) > 0 {
		return &client.UsageError{Text: "--prepared sets the targets, matches and action; " +
			"omit --target, --vector, --match and the action flags"}
	}
	list, err := c.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Limit: api.MaxListed})
	if err != nil {
		return err
	}
	found := slices.DeleteFunc(list.GetAttacks(), func(a *pb.Attack) bool {
		return !slices.Contains(a.GetAttackIds(), f.preparedID) || a.GetPrepared() == nil
	})
	if len(found) != 1 {
		text := fmt.Sprintf("%q does not identify exactly one attack with prepared rules: "+
			"the attack may have ended or already be mitigated; see tidegate attack list", f.preparedID)
		return &client.RefusedError{Verdict: &pb.Verdict{Code: "unknown_attack", Text: text}}
	}
	f.preparedAttack = found[0]
	prepared := found[0].GetPrepared()
	f.targets = prepared.GetTargets()
	f.match = prepared.GetMatch()
	f.action.Discard = prepared.GetAction().GetDiscard()
	f.action.Rate = prepared.GetAction().GetRate()
	return nil
}
