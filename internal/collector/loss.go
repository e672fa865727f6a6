package collector

import (
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

// deliveryHistory holds the amounts sent and received in each of the last 128 seconds.
type deliveryHistory [128]struct {
	second         uint32
	sent, received float32
}

func (d *deliveryHistory) add(at time.Time, more decode.Delivery) {
	second := uint32(at.Unix())
	s := &d[second%uint32(len(d))]
	if s.second != second {
		s.second = second
		s.sent = 0
		s.received = 0
	}
	s.sent, s.received = s.sent+float32(more.Sent), s.received+float32(more.Received)
}

// sum returns the total amounts sent and received in a period, including its first and last second.
func (d *deliveryHistory) sum(from, to time.Time) (sent, received float64) {
	for _, s := range d {
		if from.Unix() <= int64(s.second) && int64(s.second) <= to.Unix() {
			sent, received = sent+float64(s.sent), received+float64(s.received)
		}
	}
	return sent, received
}

// receivedPerSecond returns the mean amount received per second in [from, to), counting whole
// seconds.
func (d *deliveryHistory) receivedPerSecond(from, to time.Time) float64 {
	_, received := d.sum(from, to.Add(-time.Second))
	return received / float64(max(to.Unix()-from.Unix(), 1))
}

// receivedShare returns the fraction of the sent amount that was received in a period. It returns 1
// if there is no data.
func (d *deliveryHistory) receivedShare(from, to time.Time) float64 {
	sent, received := d.sum(from, to)
	if sent <= received {
		return 1
	}
	return max(received, 1) / sent
}

// lostShare returns the fraction of some traffic whose datagrams or records were lost in a period.
// The argument volumes holds the received volume of that traffic, by exporter index.
func (c *Collector) lostShare(volumes map[uint16]float64, from, to time.Time) float64 {
	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	var sent, received float64
	for idx, volume := range volumes {
		sent, received = sent+volume/c.in.exporters[idx].deliveries.receivedShare(from, to), received+volume
	}
	// Datagrams that the kernel dropped also appear as gaps in an exporter's sequence numbers, if
	// those are usable. Taking the minimum of both shares, not their product, avoids counting such
	// drops twice.
	share := c.in.deliveries.receivedShare(from, to)
	if sent > 0 {
		share = min(share, received/sent)
	}
	return 1 - share*c.in.stored.receivedShare(from, to)
}
