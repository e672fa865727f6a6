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

// signalStream is the stream of a detector.
type signalStream = grpc.BidiStreamingServer[pb.StreamSignalsRequest, pb.StreamSignalsResponse]

// StreamSignals answers batch after batch; the end of an attack never overtakes its start. Batches that wait are judged as one:
// a detector that sends each signal by itself is then not held to one signal for each entry of the log.
func (s *signalService) StreamSignals(stream signalStream) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	ahead := newReadAhead()
	// The reader is not waited for: Recv returns when this handler has returned, and not before. It holds nothing but
	// the stream, and ends with it.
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

// readAhead holds the batches that were read while others are judged: one of any size, or as many as make one batch. Beyond that a fast
// detector waits in its own memory and not in ours.
type readAhead struct {
	room    *semaphore.Weighted
	batches chan waitingBatch
	ended   error // set before batches is closed
}

type waitingBatch struct {
	*pb.StreamSignalsRequest
	weight int64 // in signals
}

// signalOctets is the size of a usual signal. A larger one counts as several.
const signalOctets = 256

func newReadAhead() *readAhead {
	return &readAhead{room: semaphore.NewWeighted(MaxBatch), batches: make(chan waitingBatch, MaxBatch)}
}

// read reads until recv fails or ctx is done.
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

// take waits for a batch, and returns it with those behind it. After the last one it returns why the reading ended.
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
