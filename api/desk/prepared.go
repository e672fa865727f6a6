package desk

import (
	"context"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// fillPrepared fills in the start form from the attack that its field "prepared" names, and returns that attack; nil if it names none.
// The field "target" tells apart the attacks to which two detectors gave one ID.
func fillPrepared(ctx context.Context, api *API, fields url.Values) (*pb.Attack, error) {
	id := fields.Get("prepared")
	if id == "" {
		return nil, nil
	}
	list, err := api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Limit: maxAttacks})
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(list.GetAttacks(), func(a *pb.Attack) bool {
		return a.GetAttackId() == id && a.GetPrepared() != nil && slices.Contains(a.GetTargets(), fields.Get("target"))
	})
	if i < 0 {
		return nil, status.Error(codes.NotFound, "This attack has no prepared rule any more: it may be over, or mitigated.")
	}
	a := list.GetAttacks()[i]
	order := a.GetPrepared()
	fields.Set("target", strings.Join(order.GetTargets(), " "))
	fields.Set("match", order.GetMatch())
	fields.Set("reason", "prepared rule")
	fields.Set("do", "discard")
	if rate := order.GetAction().GetRate(); rate != "" {
		fields.Set("do", "rate")
		fields.Set("rate", rate)
	}
	return a, nil
}
