package traffic

import "time"

// maxSendLag is how far a flow may fall behind its schedule. Packets that a busy machine has not
// sent by then are skipped, because a pause would otherwise be followed by an unintended burst.
const maxSendLag = 200 * time.Millisecond

// schedule tracks how many packets of a flow are due. Its times are relative to the start of Send.
type schedule struct {
	flow *Flow
	sent float64
}

// packetsDue returns the number of packets to send at the time now. It skips packets that are more
// than maxSendLag late.
func (s *schedule) packetsDue(now time.Duration) int {
	f := s.flow
	expected := f.activeTime(now-f.Start).Seconds() * float64(f.PPS)
	s.sent = max(s.sent, expected-maxSendLag.Seconds()*float64(f.PPS))
	return int(expected - s.sent)
}

// activeTime returns how long the flow has actually been sending, given the time that has passed
// since its start. The pauses of a Pulse do not count.
func (f *Flow) activeTime(passed time.Duration) time.Duration {
	passed = min(max(passed, 0), f.Duration)
	if f.Pulse == nil {
		return passed
	}
	rhythm := f.Pulse.On + f.Pulse.Off
	return passed/rhythm*f.Pulse.On + min(passed%rhythm, f.Pulse.On)
}

// rateLimiter enforces MaxPacketsPerSecond over a sliding window of one second, regardless of the
// flows' schedules.
type rateLimiter struct {
	slots [100]int // packets per 10 ms of the last second
	last  int64    // number of the newest slot
	sum   int
}

// remainingPackets advances the window to now and returns how many more packets may be sent.
func (g *rateLimiter) remainingPackets(now time.Duration) int {
	slot := int64(now / Bucket)
	for n := int64(len(g.slots)); g.last < slot && n > 0; n-- {
		g.last++
		g.sum -= g.slots[g.last%int64(len(g.slots))]
		g.slots[g.last%int64(len(g.slots))] = 0
	}
	g.last = max(g.last, slot)
	return MaxPacketsPerSecond - g.sum
}

// consume records that n packets were sent.
func (g *rateLimiter) consume(n int) {
	g.slots[g.last%int64(len(g.slots))] += n
	g.sum += n
}
