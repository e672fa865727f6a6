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
	ahead := newBatchQueue()
	// Do not wait for the reader goroutine, because a blocked Recv returns only after this handler
	// has returned. The goroutine ends with the stream.
	go ahead.receiveBatches(ctx, stream.Recv)
	for {
		batches, err := ahead.popAll(ctx)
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
		verdicts, err := s.evaluateBatch(ctx, signals)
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
// either one batch of any size, or several with up to MaxBatch signals in total. When it is full,
// reading from the stream pauses, so a fast detector has to buffer the signals itself.
type batchQueue struct {
	capacity *semaphore.Weighted
	batches  chan queuedBatch
	readErr  error // set before batches is closed
}

type queuedBatch struct {
	*pb.StreamSignalsRequest
	weight int64 // size of the batch, in units of one typical signal
}

// typicalSignalBytes is the encoded size of a typical signal. A larger signal counts as several
// against the capacity of a batchQueue.
const typicalSignalBytes = 256

func newBatchQueue() *batchQueue {
	return &batchQueue{capacity: semaphore.NewWeighted(MaxBatch), batches: make(chan queuedBatch, MaxBatch)}
}

// receiveBatches queues the batches that recv returns until recv fails or ctx ends, and then closes
// the queue.
func (r *batchQueue) receiveBatches(ctx context.Context, recv func() (*pb.StreamSignalsRequest, error)) {
	defer close(r.batches)
	for {
		var b queuedBatch
		if b.StreamSignalsRequest, r.readErr = recv(); r.readErr != nil {
			return
		}
		b.weight = int64(min(MaxBatch, max(1, len(b.GetSignals()), proto.Size(b.StreamSignalsRequest)/typicalSignalBytes)))
		if r.readErr = r.capacity.Acquire(ctx, b.weight); r.readErr != nil {
			return
		}
		r.batches <- b
	}
}

// popAll waits for a batch, and then removes and returns all queued batches. Once the queue is
// closed and empty, it returns the error that ended receiveBatches.
func (r *batchQueue) popAll(ctx context.Context) ([]queuedBatch, error) {
	var all []queuedBatch
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case b, open := <-r.batches:
		if !open {
			return nil, r.readErr
		}
		all = append(all, b)
	}
	for range len(r.batches) {
		all = append(all, <-r.batches)
	}
	for _, b := range all {
		r.capacity.Release(b.weight)
	}
	return all, nil
}
