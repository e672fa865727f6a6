package replication

import (
	"context"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/incident/history"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// pullInterval is how often a node polls each other node for new history entries.
	pullInterval = 2 * time.Second
	pullTimeout  = 10 * time.Second
	// minPullPause is the minimum pause after each pull of about 1 MiB. It limits copying to about
	// 20 MiB/s from each member.
	minPullPause = 50 * time.Millisecond
)

// Replicate merges the histories of the other cluster members into h until ctx is done. It uses one
// goroutine per member, so that an unreachable member does not delay the others.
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
				pullFromPeer(ctx, h.AddPeer(name), func() pb.HistoryServiceClient { return others()[name] })
				h.RemovePeer(name)
				followed.Delete(name)
			})
		}
		_ = sleep.For(ctx, pullInterval) // The loop checks ctx.
	}
}

// pullFromPeer pulls from one member until dial returns nil or ctx is done. While it copies, it
// pauses for at least as long as each pull took, so that copying a whole history leaves CPU and
// disk time for decisions.
func pullFromPeer(ctx context.Context, peer *history.Peer, dial func() pb.HistoryServiceClient) {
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
		pause := pullInterval
		if more || received && err == nil {
			// Pull again soon, because the next request also confirms that the entries are stored.
			pause = max(time.Since(began), minPullPause)
		}
		if sleep.For(ctx, pause) != nil {
			return
		}
	}
}
