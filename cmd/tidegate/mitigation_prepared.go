package main

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/internal/cli/client"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// takePrepared fills in the flags from the prepared rules of the attack that --prepared names.
func (f *startFlags) takePrepared(ctx context.Context, c *client.Client) error {
	if len(f.targets) > 0 || f.vector != "" || f.match != "" || len(f.actions()) > 0 {
		return &client.UsageError{Text: "--prepared brings its own targets, matches and action; leave those flags out"}
	}
	list, err := c.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Limit: api.MaxListed})
	if err != nil {
		return err
	}
	found := slices.DeleteFunc(list.GetAttacks(), func(a *pb.Attack) bool {
		return !sameAttack(a.GetAttackId(), f.prepared) || a.GetPrepared() == nil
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

// collectorsID is the ID that a collector gives an attack: its address, its start in seconds, the collector's own digits, and the part.
var collectorsID = regexp.MustCompile(`^flows-([^-]+)-([0-9]{1,18})-[0-9a-f]+(-[a-z]+)?$`)

// sameAttack reports whether two IDs name one attack. Each collector has its own ID for it, and the list shows now one, now another.
func sameAttack(a, b string) bool {
	const apart = 30 // seconds between the collectors' first reports; a later attack begins at least 90 after this one
	x := collectorsID.FindStringSubmatch(a)
	y := collectorsID.FindStringSubmatch(b)
	if x == nil || y == nil {
		return a == b
	}
	first, _ := strconv.ParseInt(x[2], 10, 64) // the pattern admits only numbers that fit
	second, _ := strconv.ParseInt(y[2], 10, 64)
	return x[1] == y[1] && x[3] == y[3] && max(first-second, second-first) <= apart
}
