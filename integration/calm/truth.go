package main

import "fmt"

const (
	truthStep   = 10 // seconds
	truthBefore = 60 // seconds before an event that may have caused it
)

// interval is what a line carried in one truthStep.
type interval struct {
	offered, lost float64 // bits on the wire
	top           string  // the largest application in its last second
	topRate       float64
}

// measure adds second t to the port's counters and to the truth.
func (s *site) measure(t int) {
	const uncounted = 20 // bytes of preamble and gap, which a port does not count
	passed := 1 - s.lost/s.offered
	s.port.octets += passed * (s.offered/8 - uncounted*s.packets)
	s.port.packets += passed * s.packets
	s.port.discards += (1 - passed) * s.packets

	current := s.truth[t/truthStep]
	current.offered += s.offered
	current.lost += s.lost
	if (t+1)%truthStep == 0 {
		rates := map[string]float64{}
		for _, f := range s.flows {
			rates[f.app] += f.rate
			if rates[f.app] > current.topRate {
				current.top = f.app
				current.topRate = rates[f.app]
			}
		}
	}
	s.truth[t/truthStep] = current
}

// truthAt describes the line in the minute up to an event, and names the largest application.
func (s *site) truthAt(e *event) string {
	var load, loss float64
	cause := "-"
	rates := map[string]float64{}
	last := e.from / truthStep
	for i := last - truthBefore/truthStep; i <= last; i++ {
		one, played := s.truth[i]
		if !played {
			continue
		}
		load = max(load, one.offered/truthStep/s.capacity)
		loss = max(loss, one.lost/one.offered)
		if e.what == page || i >= last-1 { // only a page waits before it fires
			rates[one.top] += one.topRate
		}
		if rates[one.top] > rates[cause] {
			cause = one.top
		}
	}
	return fmt.Sprintf("%s; load at most %.0f %% of %.0f Mbit/s, loss %.1f %%", cause, 100*load, s.capacity/mega, 100*loss)
}
