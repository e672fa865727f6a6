package api

import (
	"context"
	"errors"
	"io"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// signalStream is the server side of a detector's StreamSignals call.
type signalStream = grpc.BidiStreamingServer[pb.StreamSignalsRequest, pb.StreamSignalsResponse]

// StreamSignals evaluates batches of signals in order, so the end of an attack never overtakes its
// start. Queued batches are evaluated together, so that a detector which sends signals individually
// is not limited to one signal per raft log entry.
func (s *signalService) StreamSignals(stream signalStream) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	ahead := newReadAhead()
	// Do not wait for the reader goroutine, because a blocked Recv returns only after this handler
	// has returned. The goroutine ends with the stream.
	go ahead.read(ctx, stream.Recv)
	for {
		batches, err := ahead.take(ctx)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		var signals []*pb.Signal
		for _, b := range batches {
			signals = append(signals, b.GetSignals()...)
		}
		verdicts, err := s.judge(ctx, signals)
		if err != nil {
			return err
		}
		for _, b := range batches {
			n := len(b.GetSignals())
			if err := stream.Send(&pb.StreamSignalsResponse{BatchId: b.GetBatchId(), Verdicts: verdicts[:n]}); err != nil {
				return err
			}
			verdicts = verdicts[n:]
		}
	}
}

// batchQueue holds the batches that are received while earlier ones are being evaluated. It holds
// either one batch of any size, or several with up to MaxBatch signals in total. Beyond that,
// backpressure makes a fast detector buffer the signals itself.
type readAhead struct {
	room    *semaphore.Weighted
	batches chan waitingBatch
	ended   error // set before batches is closed
}

type waitingBatch struct {
	*pb.StreamSignalsRequest
	weight int64 // number of typical signals
}

// typicalSignalBytes is the encoded size of a typical signal. A larger signal counts as several
// against the capacity of a batchQueue.
const signalOctets = 256

func newReadAhead() *readAhead {
	return &readAhead{room: semaphore.NewWeighted(MaxBatch), batches: make(chan waitingBatch, MaxBatch)}
}

// fill queues the batches that recv returns until recv fails or ctx ends, and then closes the
// queue.
func (r *readAhead) read(ctx context.Context, recv func() (*pb.StreamSignalsRequest, error)) {
	defer close(r.batches)
	for {
		var b waitingBatch
		if b.StreamSignalsRequest, r.ended = recv(); r.ended != nil {
			return
		}
		b.weight = int64(min(MaxBatch, max(1, len(b.GetSignals()), proto.Size(b.StreamSignalsRequest)/signalOctets)))
		if r.ended = r.room.Acquire(ctx, b.weight); r.ended != nil {
			return
		}
		r.batches <- b
	}
}

// popAll waits for a batch, and then removes and returns all queued batches. Once the queue is
// closed and empty, it returns the error that ended fill.
func (r *readAhead) take(ctx context.Context) ([]waitingBatch, error) {
	var all []waitingBatch
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case b, open := <-r.batches:
		if !open {
			return nil, r.ended
		}
		all = append(all, b)
	}
	for range len(r.batches) {
		all = append(all, <-r.batches)
	}
	for _, b := range all {
		r.room.Release(b.weight)
	}
	return all, nil
}
