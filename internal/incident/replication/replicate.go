package replication

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/incident/history"
	"github.com/tidegate/tidegate/internal/sleep"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// pullEvery is how soon a node has what another has saved.
	pullEvery   = 2 * time.Second
	pullTimeout = 10 * time.Second
	// minRest follows each pull of about 1 MiB, which bounds copying to about 20 MiB/s from each member.
	minRest = 50 * time.Millisecond
	// olderFor is how long a member is left alone that does not know the call, since it runs an older version.
	olderFor = time.Minute
)

// Replicate merges the histories of the other members into this node's until ctx ends. Each member has a goroutine, so that one that
// is down delays no other.
func Replicate(ctx context.Context, h *history.History, others func() map[string]pb.HistoryServiceClient) {
	var workers sync.WaitGroup
	defer workers.Wait()
	var followed sync.Map
	for ctx.Err() == nil {
		for name := range others() {
			if _, known := followed.LoadOrStore(name, true); known {
				continue
			}
			workers.Go(func() {
				follow(ctx, h.AddPeer(name), func() pb.HistoryServiceClient { return others()[name] })
				h.RemovePeer(name)
				followed.Delete(name)
			})
		}
		_ = sleep.For(ctx, pullEvery) // the loop checks ctx
	}
}

// follow pulls from a member until it has no client any more. It rests at least as long as it works, so that copying a whole history
// leaves processor and disk to decisions.
func follow(ctx context.Context, peer *history.Peer, dial func() pb.HistoryServiceClient) {
	for client := dial(); client != nil; client = dial() {
		began := time.Now()
		received := false
		more, err := peer.Pull(func(req *pb.SyncHistoryRequest) (*pb.SyncHistoryResponse, error) {
			limited, cancel := context.WithTimeout(ctx, pullTimeout)
			defer cancel()
			r, err := client.SyncHistory(limited, req)
			received = received || len(r.GetEntries()) > 0
			return r, err
		})
		pause := pullEvery
		if code := status.Code(err); code == codes.Unimplemented || code == codes.PermissionDenied {
			pause = olderFor
		} else if more || received && err == nil { // the next request confirms that the entries are stored
			pause = max(time.Since(began), minRest)
		}
		if sleep.For(ctx, pause) != nil {
			return
		}
	}
}
