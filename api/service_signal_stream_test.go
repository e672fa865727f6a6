package api

import (
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestBatchQueueCombinesWaitingBatches checks that popAll returns waiting batches together and in
// order, as long as their total does not exceed the size of one full batch.
func TestBatchQueueCombinesWaitingBatches(t *testing.T) {
	of := func(signals int) *pb.StreamSignalsRequest {
		return &pb.StreamSignalsRequest{Signals: slices.Repeat([]*pb.Signal{{}}, signals)}
	}
	large := &pb.StreamSignalsRequest{Signals: []*pb.Signal{{AttackId: strings.Repeat("x", MaxBatch*typicalSignalBytes)}}}
	// A full batch has MaxBatch (1000) signals. The one signal in large has as many bytes as a full
	// batch of typical signals.
	rows := []struct {
		name string
		sent []*pb.StreamSignalsRequest
		want [][]int // signals per batch, for each call of popAll
	}{
		{"small ones", []*pb.StreamSignalsRequest{of(1), of(0), of(2)}, [][]int{{1, 0, 2}}},
		{"more than a batch", []*pb.StreamSignalsRequest{of(600), of(400), of(1)}, [][]int{{600, 400}, {1}}},
		{"one that is too long is alone", []*pb.StreamSignalsRequest{of(1), of(MaxBatch + 1), of(0)}, [][]int{{1}, {MaxBatch + 1}, {0}}},
		{"one with many bytes is alone", []*pb.StreamSignalsRequest{large, large}, [][]int{{1}, {1}}},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				ahead, left := newBatchQueue(), row.sent
				go ahead.receiveBatches(t.Context(), func() (next *pb.StreamSignalsRequest, _ error) {
					if len(left) == 0 {
						return nil, io.EOF
					}
					next, left = left[0], left[1:]
					return next, nil
				})
				var got [][]int
				for {
					synctest.Wait()
					batches, err := ahead.popAll(t.Context())
					if errors.Is(err, io.EOF) {
						break
					}
					var sizes []int
					for _, b := range batches {
						sizes = append(sizes, len(b.GetSignals()))
					}
					got = append(got, sizes)
				}
				if diff := cmp.Diff(row.want, got); diff != "" {
					t.Errorf("batch sizes from popAll (-want +got):\n%s", diff)
				}
			})
		})
	}
}
