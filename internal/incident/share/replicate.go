package share

import (
	"context"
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
	// olderFor is how long a member is left alone that does not know the call, since it runs an older version.
	olderFor = time.Minute
)

// Replicate merges the histories of the other members into this node's until ctx ends. A new or replaced node so gets all of them.
func Replicate(ctx context.Context, h *history.History, others func() map[string]pb.HistoryServiceClient) {
	older := map[string]time.Time{}
	for sleep.For(ctx, pullEvery) == nil {
		for name, client := range others() {
			if time.Now().Before(older[name]) {
				continue
			}
			// After any other failure, the next round continues from the same cursor.
			if code := status.Code(pull(ctx, h, name, client)); code == codes.Unimplemented || code == codes.PermissionDenied {
				older[name] = time.Now().Add(olderFor)
			}
		}
	}
}

// pull rests as long as it works, so that copying a whole history leaves processor and disk to decisions.
func pull(ctx context.Context, h *history.History, name string, client pb.HistoryServiceClient) error {
	for {
		began := time.Now()
		more, err := h.Pull(name, func(cursor []byte) (*pb.SyncHistoryResponse, error) {
			limited, cancel := context.WithTimeout(ctx, pullTimeout)
			defer cancel()
			return client.SyncHistory(limited, &pb.SyncHistoryRequest{Cursor: cursor})
		})
		if err != nil || !more {
			return err
		}
		if err := sleep.For(ctx, time.Since(began)); err != nil {
			return err
		}
	}
}
