package collector

import (
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

// deliveries has what was sent and received in each of the last 128 seconds.
type deliveries [128]struct {
	second         uint32
	sent, received float32
}

func (d *deliveries) add(at time.Time, more decode.Delivery) {
	second := uint32(at.Unix())
	s := &d[second%uint32(len(d))]
	if s.second != second {
		s.second = second
		s.sent = 0
		s.received = 0
	}
	s.sent, s.received = s.sent+float32(more.Sent), s.received+float32(more.Received)
}

// sum adds up the seconds of a period, with both of its ends.
func (d *deliveries) sum(from, to time.Time) (sent, received float64) {
	for _, s := range d {
		if from.Unix() <= int64(s.second) && int64(s.second) <= to.Unix() {
			sent, received = sent+float64(s.sent), received+float64(s.received)
		}
	}
	return sent, received
}

// perSecond returns the mean that was received in the whole seconds of a period.
func (d *deliveries) perSecond(from, to time.Time) float64 {
	_, received := d.sum(from, to.Add(-time.Second))
	return received / float64(max(to.Unix()-from.Unix(), 1))
}

// share returns the share that was received in a period; 1 if nothing is known.
func (d *deliveries) share(from, to time.Time) float64 {
	sent, received := d.sum(from, to)
	if sent <= received {
		return 1
	}
	return max(received, 1) / sent
}

// lostShare returns the share of some traffic whose datagrams or records were lost. Volumes has the received traffic, by exporter.
func (c *Collector) lostShare(volumes map[uint16]float64, from, to time.Time) float64 {
	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	var sent, received float64
	for place, volume := range volumes {
		sent, received = sent+volume/c.in.exporters[place].deliveries.share(from, to), received+volume
	}
	share := c.in.deliveries.share(from, to) // sequence numbers show these drops too, if an exporter has usable ones
	if sent > 0 {
		share = min(share, received/sent)
	}
	return 1 - share*c.in.stored.share(from, to)
}
