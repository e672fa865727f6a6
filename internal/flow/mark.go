package flow

import "github.com/tidegate/tidegate/internal/flow/missingfields"

// Origin identifies the exporter and the input interface of a record. The values are opaque and are
// only compared for equality.
type Origin struct{ Exporter, Input uint64 }

// MarkUnknown sets the fields Unknown and LengthSlack of stored records, and subtracts link-layer
// overhead from their byte counts. It infers from the records themselves which fields each exporter
// measures.
//
// The argument origins has one entry for each record. If it is nil, all records are treated as
// coming from one interface.
func MarkUnknown(records []Record, origins []Origin) {
	if origins == nil {
		origins = make([]Origin, len(records))
	}
	links := map[Origin]*missingfields.Learner{}
	exporters := map[uint64]*missingfields.Learner{}
	for i, origin := range origins {
		if links[origin] == nil {
			links[origin] = &missingfields.Learner{}
		}
		if exporters[origin.Exporter] == nil {
			exporters[origin.Exporter] = &missingfields.Learner{}
		}
		reported := records[i].asLearnerRecord()
		links[origin].Learn(&reported)
		exporters[origin.Exporter].Learn(&reported)
	}
	for i, origin := range origins {
		r := &records[i]
		marked := r.asLearnerRecord()
		links[origin].MarkUnknownFields(&marked, exporters[origin.Exporter])
		r.Bytes = marked.Bytes
		r.Unknown = marked.Unknown
		r.LengthSlack = marked.LengthSlack
	}
}

func (r *Record) asLearnerRecord() missingfields.Record {
	return missingfields.Record{
		Source: r.Source, Protocol: r.Protocol, TCPFlags: r.TCPFlags, SourcePort: r.SourcePort, DestinationPort: r.DestinationPort,
		Packets: r.Packets, Bytes: r.Bytes, Unknown: r.Unknown,
	}
}
