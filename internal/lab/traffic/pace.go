package traffic

import "time"

// forgiven is how late a packet may leave. What a busy machine has not sent by then is not made up for, or a pause would
// be followed by a burst that nobody asked for.
const forgiven = 200 * time.Millisecond

// schedule says how many packets of a flow are due. Its times count from the begin of the Spec.
type schedule struct {
	flow *Flow
	sent float64
}

// due is how many packets are to leave now.
func (s *schedule) due(now time.Duration) int {
	f := s.flow
	wanted := f.active(now-f.Start).Seconds() * float64(f.PPS)
	s.sent = max(s.sent, wanted-forgiven.Seconds()*float64(f.PPS))
	return int(wanted - s.sent)
}

// active is for how long the flow has been sending when a time has passed since its start.
func (f *Flow) active(passed time.Duration) time.Duration {
	passed = min(max(passed, 0), f.Duration)
	if f.Pulse == nil {
		return passed
	}
	rhythm := f.Pulse.On + f.Pulse.Off
	return passed/rhythm*f.Pulse.On + min(passed%rhythm, f.Pulse.On)
}

// gate holds the bound of MaxPacketsPerSecond over each second, whatever the schedules say.
type gate struct {
	slots [100]int // packets of each 10 ms of the last second
	last  int64    // number of the newest slot
	sum   int
}

// room is how many packets may still leave now.
func (g *gate) room(now time.Duration) int {
	slot := int64(now / Bucket)
	for n := int64(len(g.slots)); g.last < slot && n > 0; n-- {
		g.last++
		g.sum -= g.slots[g.last%int64(len(g.slots))]
		g.slots[g.last%int64(len(g.slots))] = 0
	}
	g.last = max(g.last, slot)
	return MaxPacketsPerSecond - g.sum
}

// pass notes packets that have left.
func (g *gate) pass(n int) {
	g.slots[g.last%int64(len(g.slots))] += n
	g.sum += n
}
