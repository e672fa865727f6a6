package main

import "fmt"

const (
	truthStep = 10 // seconds covered by one lineStats
	// truthBefore is the number of seconds before an event in which its cause is sought.
	truthBefore = 60
)

// lineStats holds the true load and loss of a line during one truthStep.
type lineStats struct {
	offered, lost float64 // bits on the wire
	// topApp is the application with the highest rate in the step's last second.
	topApp  string
	topRate float64
}

// recordLineStats adds the traffic of second t to the port's counters and to groundTruth.
func (s *measuredCustomer) recordLineStats(t int) {
	const uncounted = 20 // A port does not count the bytes of the preamble and the inter-frame gap.
	passed := 1 - s.lost/s.offered
	s.port.octets += passed * (s.offered/8 - uncounted*s.packets)
	s.port.packets += passed * s.packets
	s.port.discards += (1 - passed) * s.packets

	current := s.groundTruth[t/truthStep]
	current.offered += s.offered
	current.lost += s.lost
	if (t+1)%truthStep == 0 {
		rates := map[string]float64{}
		for _, f := range s.flows {
			rates[f.app] += f.rate
			if rates[f.app] > current.topRate {
				current.topApp = f.app
				current.topRate = rates[f.app]
			}
		}
	}
	s.groundTruth[t/truthStep] = current
}

// describeGroundTruth returns a text with the line's largest application, peak load and peak loss
// in the minute before an event.
func (s *measuredCustomer) describeGroundTruth(e *event) string {
	var load, loss float64
	cause := "-"
	rates := map[string]float64{}
	last := e.from / truthStep
	for i := last - truthBefore/truthStep; i <= last; i++ {
		one, played := s.groundTruth[i]
		if !played {
			continue
		}
		load = max(load, one.offered/truthStep/s.capacity)
		loss = max(loss, one.lost/one.offered)
		if e.kind == page || i >= last-1 {
			// Only pages fire with a delay, so the cause of other events is sought in the last two
			// steps.
			rates[one.topApp] += one.topRate
		}
		if rates[one.topApp] > rates[cause] {
			cause = one.topApp
		}
	}
	return fmt.Sprintf("%s; load at most %.0f %% of %.0f Mbit/s, loss %.1f %%", cause, 100*load, s.capacity/mega, 100*loss)
}
