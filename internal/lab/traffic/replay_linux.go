package traffic

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"
)

// Replay sends the packets of a recording with their recorded timing, scaled by r.Speed, and writes
// Samples of them to w. It requires root.
func Replay(ctx context.Context, r Recording, w io.Writer) error {
	if err := r.check(); err != nil {
		return err
	}
	file, err := newPcapReader(r.File)
	if err != nil {
		return fmt.Errorf("cannot read the recording: %w", err)
	}
	out := &rawSender{v4: -1, v6: -1}
	defer out.close()
	if err := out.open(r.To.Addr()); err != nil {
		return err
	}
	l := newRecorder(r.Totals)
	return l.writeWhileRunning(ctx, w, func(ctx context.Context) error { return r.play(ctx, file, out, l) })
}

func (r *Recording) play(ctx context.Context, file *pcapReader, out *rawSender, l *recorder) error {
	var first time.Time
	var g rateLimiter
	begun := false
	wait := time.NewTimer(0)
	defer wait.Stop()
	for {
		at, packet, err := file.next()
		switch {
		case errors.Is(err, io.EOF) && !begun:
			return fmt.Errorf("cannot replay: the recording has no IP packet for %s", r.To)
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("cannot read the recording: %w", err)
		case !r.rewriteAddresses(packet):
			continue
		}
		if !begun {
			begun = true
			first = at
		}
		due := r.sendOffset(first, at)
		if due > MaxDuration {
			return fmt.Errorf("the recording lasts longer than %s: raise the speed, or shorten it", MaxDuration)
		}
		for now := time.Since(l.begin); due > now || g.remainingPackets(now) < 1; now = time.Since(l.begin) {
			wait.Reset(max(due-now, time.Millisecond))
			select {
			case <-ctx.Done():
				return nil
			case <-wait.C:
			}
		}
		g.consume(1)
		event := Sent
		if out.send(packet) != nil {
			event = Lost
		}
		l.add(time.Now(), r.Class, event, 1, uint64(len(packet)))
	}
}
