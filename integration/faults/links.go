package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/lab/netns"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// linkCustomer is the document of the customer to which links are added during mitigations. It ends
// with the list of links, so that further links can be appended.
const linkCustomer = `kind: Customer
id: uni-b
name: University B
official: [198.18.0.0/16]
links:
  - {prefix: 198.18.0.4/30}
`

// runLinkClient repeatedly starts a mitigation and adds a link inside its target, regardless of the
// current fault.
func (l *workload) runLinkClient(ctx context.Context, client int, rng *rand.Rand) {
	for l.sleep(ctx, time.Second) {
		wide, err := l.startWideMitigation(ctx, client)
		if err != nil {
			return
		}
		l.sleep(ctx, time.Duration(rng.IntN(3000))*time.Millisecond)
		if l.addLink(ctx, wide) != nil {
			return
		}
	}
}

// addLinkToNewMitigation starts a mitigation, writes more log entries than fit into one
// AppendEntries request, and adds a link inside the mitigation's target. A node that catches up on
// the log later therefore passes through a state in which a rule covers the link.
func (l *workload) addLinkToNewMitigation(ctx context.Context) error {
	wide, err := l.startWideMitigation(ctx, 0)
	if err != nil {
		return err
	}
	client := wide.attempts - 1 // Send the next call to the node that answered.
	for i := range 64 {
		request := &pb.ExtendRequest{RequestId: l.requestID(), Reason: "fault test", Id: wide.id, Lifetime: durationpb.New(wide.lifetime + time.Duration(i)*time.Second)}
		x, err := l.callWithRetries(ctx, client, func(ctx context.Context, n *node) error {
			_, err := pb.NewMitigationServiceClient(n.api).Extend(ctx, request)
			return err
		})
		if err != nil {
			return err
		}
		client += x.attempts - 1
	}
	return l.addLink(ctx, wide)
}

// startWideMitigation starts a mitigation that discards UDP traffic to an unused /28 of
// linkCustomer.
func (l *workload) startWideMitigation(ctx context.Context, client int) (*write, error) {
	n := l.lastWidePrefix.Add(1)
	return l.startMitigation(ctx, client, slot{fmt.Sprintf("198.18.%d.%d/28", n/16, n%16*16), "proto udp"}, 20*time.Minute)
}

// addLink adds a link inside the target of a mitigation, records the narrowed rules, and then
// withdraws the mitigation. The argument wide is the write that started the mitigation.
func (l *workload) addLink(ctx context.Context, wide *write) error {
	if len(wide.keys) != 1 {
		return l.recordFailure(fmt.Errorf("%s has %d rules: %s", wide.slot, len(wide.keys), wide.refusalReason))
	}
	x, err := l.applyLink(ctx, wide.client, netip.PrefixFrom(destinationPrefix(wide.keys[0]).Addr(), 30))
	if err != nil {
		return err
	}
	_, err = l.callWithRetries(ctx, wide.client+x.attempts-1, func(ctx context.Context, n *node) error {
		r, err := pb.NewMitigationServiceClient(n.api).Get(ctx, &pb.GetRequest{Id: wide.id})
		if err != nil || r.GetRead().GetIndex() < x.index {
			return status.Error(codes.Unavailable, "the node has not applied the write yet")
		}
		return x.recordMitigation(r.GetMitigation())
	})
	if err != nil {
		return err
	}
	l.w.history.mu.Lock()
	l.w.history.linkWrites = append(l.w.history.linkWrites, x)
	l.w.history.mu.Unlock()
	l.sleep(ctx, 2*routerLag)
	return l.withdrawMitigation(ctx, wide.client, wide.slot, wide.id)
}

// applyLink adds a link to linkCustomer through the Apply RPC, and returns the write without
// recording it.
func (l *workload) applyLink(ctx context.Context, client int, link netip.Prefix) (*write, error) {
	l.linksMu.Lock()
	defer l.linksMu.Unlock()
	l.links += fmt.Sprintf("  - {prefix: %s}\n", link)
	docs, err := manifest.Parse("links.yaml", []byte(linkCustomer+l.links))
	if err != nil {
		return nil, l.recordFailure(err)
	}
	request := &pb.ApplyRequest{RequestId: l.requestID(), Reason: "fault test", Documents: manifest.Protos(docs)}
	var answer *pb.ApplyResponse
	x, err := l.callWithRetries(ctx, client, func(ctx context.Context, n *node) (err error) {
		answer, err = pb.NewInventoryServiceClient(n.admin).Apply(ctx, request)
		return err
	})
	if err != nil {
		return nil, err
	}
	if x.refusalReason != "" {
		return nil, l.recordFailure(fmt.Errorf("link %s was refused: %s", link, x.refusalReason))
	}
	x.slot = "link " + link.String()
	x.link = link
	x.lifetime = 15 * time.Minute
	x.index = answer.GetWrite().GetIndex()
	x.carriers = answer.GetStillCarried()
	return x, nil
}

// recordFailure records err as a problem of the run and returns it.
func (l *workload) recordFailure(err error) error {
	l.w.history.recordProblem("%v", err)
	return err
}

// impairment is a function that impairs a node, calls the function during while the node is
// impaired, and then repairs the node.
type impairment func(ctx context.Context, w *World, n *node, during func() error) error

// addLinksWhileImpaired returns a fault that impairs a random follower and meanwhile adds two
// links: one inside a rule that the follower advertises, and one inside a rule that starts during
// the impairment.
func addLinksWhileImpaired(impair impairment) func(context.Context, *World) error {
	return func(ctx context.Context, w *World) error {
		old, err := w.workload.startWideMitigation(ctx, 0)
		if err != nil {
			return err
		}
		leader, err := w.waitForLeader(ctx)
		if err := errors.Join(err, w.waitForRecovery(ctx)); err != nil {
			return err
		}
		n := w.otherNodes(leader)[w.rng.IntN(len(w.nodes)-1)]
		defer w.markImpaired("links added while impairing "+n.id, n.address)()
		err = impair(ctx, w, n, func() error { return errors.Join(w.workload.addLink(ctx, old), w.workload.addLinkToNewMitigation(ctx)) })
		return errors.Join(err, w.restartIfExited(ctx, n))
	}
}

// isolateNode is an impairment that drops the packets that the other nodes send to n.
func isolateNode(_ context.Context, w *World, n *node, during func() error) error {
	end, err := w.dropPackets(map[*node][]*node{n: w.otherNodes(n)}, "")
	if err != nil {
		return err
	}
	return errors.Join(during(), end())
}

func pauseMachine(_ context.Context, _ *World, n *node, during func() error) error {
	return errors.Join(signalMachine(n, syscall.SIGSTOP), during(), signalMachine(n, syscall.SIGCONT))
}

func pauseSpeaker(_ context.Context, _ *World, n *node, during func() error) error {
	return errors.Join(signalSpeaker(n, syscall.SIGSTOP), during(), signalSpeaker(n, syscall.SIGCONT))
}

// restartSpeakerWithoutRouters is an impairment that drops the routers' packets to n and kills its
// speaker, so that the new speaker cannot establish sessions. BIRD retains the rules of the old
// speaker.
func restartSpeakerWithoutRouters(_ context.Context, _ *World, n *node, during func() error) error {
	return errors.Join(n.site.Filter(fmt.Sprint("tcp sport ", routers.Port)), signalSpeaker(n, syscall.SIGKILL), during(), n.site.Filter())
}

// restartSpeakerIsolated returns an impairment that cuts a controller off from raft, so that its
// speaker follows the other nodes. It then isolates the machine and kills the speaker. The new
// speaker reaches only the local controller, which still has the old rules. If diskFull is true,
// the node's disk is filled first.
func restartSpeakerIsolated(diskFull bool) impairment {
	return func(ctx context.Context, w *World, n *node, during func() error) (err error) {
		if diskFull {
			filler := filepath.Join(n.site.Disk(), "filler")
			err = n.site.Do(func() error { return netns.FillDisk(filler) })
			defer func() { err = errors.Join(err, n.site.Do(func() error { return os.Remove(filler) })) }()
		}
		return errors.Join(err, n.site.Filter("tcp dport 7500"), during(), isolateNode(ctx, w, n, func() error {
			return errors.Join(signalSpeaker(n, syscall.SIGKILL), sleep.For(ctx, 5*time.Second))
		}))
	}
}
