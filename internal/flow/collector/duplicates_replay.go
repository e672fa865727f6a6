package collector

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

// DuplicateFilter recognises traffic that is sampled or exported twice, as a Collector does, for replays. It is for one goroutine.
type DuplicateFilter struct {
	dedup  *deduplicator
	recent recentDatagrams
	places map[netip.Addr]uint16
}

// NewDuplicateFilter returns one of about that many bytes.
func NewDuplicateFilter(bytes int64) *DuplicateFilter {
	return &DuplicateFilter{recent: newRecentDatagrams(), dedup: newDeduplicator(bytes), places: map[netip.Addr]uint16{}}
}

// Repeats reports whether an exporter's datagram has just been seen before.
func (d *DuplicateFilter) Repeats(from netip.Addr, at time.Time, datagram []byte) bool {
	return d.recent.repeats(from.As16(), datagram, at)
}

// Unique reports whether no other record accounts for a flow's traffic. Feed tells an exporter's streams of datagrams apart.
func (d *DuplicateFilter) Unique(at time.Time, f *decode.Flow, feed uint16) bool {
	place, known := d.places[f.Exporter]
	if !known {
		if len(d.places) >= maxExporters {
			return true
		}
		place = uint16(len(d.places))
		d.places[f.Exporter] = place
	}
	k := keyOf(f, place)
	return d.dedup.classify(&k, f, feed, at) == unique
}
