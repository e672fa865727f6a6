package faults

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxManualMitigations is the number of active manual mitigations above which a change also
// withdraws one.
const maxManualMitigations = 8

// acknowledged is what the cluster has told its clients about manual mitigations.
type acknowledged struct {
	// active holds the rule of each mitigation that was started and not withdrawn, by its ID.
	active map[string]string
	// usedIDs holds all IDs, including those that a restore has undone.
	usedIDs  map[string]bool
	requests int
}

func newAcknowledged() acknowledged {
	return acknowledged{active: make(map[string]string), usedIDs: make(map[string]bool)}
}

// manualRule returns the target and the match of the manual mitigation with the given number, and
// its rule. Number 0 is never withdrawn.
func manualRule(number int) (target, match, rule string) {
	target, match = fmt.Sprintf("198.18.0.%d/32", 1+number%200), fmt.Sprintf("proto udp dport %d", 1024+number)
	return target, match, fmt.Sprintf("dst %s %s => discard", target, match)
}

// change starts a mitigation, and withdraws another if there are many.
func (a *acknowledged) change(ctx context.Context, conns []*grpc.ClientConn) error {
	target, match, rule := manualRule(len(a.usedIDs))
	var id string
	err := a.call(ctx, conns, func(ctx context.Context, c pb.MitigationServiceClient, request string) error {
		r, err := c.Start(ctx, &pb.StartRequest{
			RequestId: request, Reason: "life test", Targets: []string{target}, Match: match,
			Action: &pb.Action{Discard: true}, Lifetime: durationpb.New(12 * time.Hour),
		})
		id = r.GetMitigation().GetId()
		return err
	})
	if err != nil {
		return err
	}
	if a.usedIDs[id] {
		return fmt.Errorf("the ID %q is used twice", id)
	}
	a.usedIDs[id], a.active[id] = true, rule
	if len(a.active) <= maxManualMitigations {
		return nil
	}
	_, _, permanent := manualRule(0)
	ids := slices.DeleteFunc(slices.Sorted(maps.Keys(a.active)), func(other string) bool { return other == id || a.active[other] == permanent })
	delete(a.active, ids[0])
	return a.call(ctx, conns, func(ctx context.Context, c pb.MitigationServiceClient, request string) error {
		_, err := c.Withdraw(ctx, &pb.WithdrawRequest{RequestId: request, Reason: "life test", Id: ids[0]})
		return err
	})
}

// call sends one request to the nodes in turn, with the same request ID, until one acknowledges it.
func (a *acknowledged) call(ctx context.Context, conns []*grpc.ClientConn, send func(context.Context, pb.MitigationServiceClient, string) error) error {
	a.requests++
	next := a.requests
	return await(ctx, "a write to be acknowledged", func(ctx context.Context) error {
		next++
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		return send(ctx, pb.NewMitigationServiceClient(conns[next%len(conns)]), fmt.Sprintf("life-request-%d", a.requests))
	})
}

// write makes one change through the current members.
func (l *Life) write(ctx context.Context) error {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	return l.writes.change(ctx, l.connections())
}
