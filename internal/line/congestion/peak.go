package congestion

import "time"

// Peak is the highest load that a line has recently carried without harm, outside attacks.
type Peak struct {
	Bits float64
	At   time.Time
}

// Add records a load that the line has carried without harm. The load replaces the peak if it is at
// least as high, or if the peak has expired.
func (p *Peak) Add(bits float64, now time.Time) {
	if bits >= p.Bits || now.Sub(p.At) > peakRetention {
		*p = Peak{bits, now}
	}
}

// MinCapacity returns a lower bound of the line's capacity. It is below the peak because flows are
// sampled upstream of the line, where transfers offer more than the line carries.
func (p *Peak) MinCapacity() float64 { return p.Bits / TransferMargin }
