package collectorhealth

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Digest returns the name, last contact time and exporter addresses of each known collector.
// Another node passes the digest to NewerThan.
func (r *Registry) Digest() *pb.CollectorMemory {
	out := &pb.CollectorMemory{SentAt: timestamppb.New(r.now())}
	for _, c := range r.sortedCollectors() {
		short := &pb.Collector{Name: c.GetName(), Detector: c.GetDetector(), LastContact: c.GetLastContact()}
		for _, e := range c.GetExporters() {
			short.Exporters = append(short.Exporters, &pb.Exporter{Address: e.GetAddress()})
		}
		out.Collectors = append(out.Collectors, short)
	}
	return out
}

// NewerThan returns the forgotten names, and the collector reports that are newer or more complete
// than those in another node's digest. The caller must not modify the result.
func (r *Registry) NewerThan(digest *pb.CollectorMemory) *pb.CollectorMemory {
	out := r.newMemoryMessage()
	skew := out.GetSentAt().AsTime().Sub(digest.GetSentAt().AsTime())
	theirs := map[collectorKey]*pb.Collector{}
	for _, c := range digest.GetCollectors() {
		theirs[collectorKeyOf(c)] = c
	}
	for _, c := range r.sortedCollectors() {
		known := theirs[collectorKeyOf(c)]
		ahead := c.GetLastContact().AsTime().Sub(known.GetLastContact().AsTime().Add(skew))
		if known == nil || ahead > minTimeAdvance || hasAdditionalExporters(c, known) {
			out.Collectors = append(out.Collectors, c)
		}
	}
	return out
}

func hasAdditionalExporters(c, other *pb.Collector) bool {
	known := map[string]bool{}
	for _, e := range other.GetExporters() {
		known[e.GetAddress()] = true
	}
	for _, e := range c.GetExporters() {
		if !known[e.GetAddress()] {
			return true
		}
	}
	return false
}

// newMemoryMessage returns a CollectorMemory with the current time and the forgotten names, but
// without collectors.
func (r *Registry) newMemoryMessage() *pb.CollectorMemory {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := &pb.CollectorMemory{SentAt: timestamppb.New(r.now()), Forgotten: map[string]*timestamppb.Timestamp{}}
	for name, at := range r.forgotten {
		out.Forgotten[name] = timestamppb.New(at)
	}
	return out
}

// Merge merges m, the result of calling NewerThan on another node, into r. It modifies m and
// retains parts of it.
func (r *Registry) Merge(m *pb.CollectorMemory) {
	skew := r.now().Sub(m.GetSentAt().AsTime())
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, theirs := range m.GetForgotten() {
		at := theirs.AsTime().Add(skew)
		if at.Sub(r.forgotten[name]) > minTimeAdvance {
			r.forget(name, at)
		}
	}
	for _, c := range m.GetCollectors() {
		shiftTimes(c, skew)
		own := r.collectors[collectorKeyOf(c)]
		if own == nil || c.GetLastContact().AsTime().Sub(own.GetLastContact().AsTime()) > minTimeAdvance {
			r.storeMerged(c, own)
		} else {
			r.storeMerged(own, c)
		}
	}
}
