package flow

import "github.com/tidegate/tidegate/internal/flow/missingfields"

// Origin tells apart the exporters and input interfaces of records. The numbers mean nothing else.
type Origin struct{ Exporter, Input uint64 }

// MarkUnknown sets Unknown and LengthSlack of stored records, and corrects their Bytes, by what the records themselves show about their
// exporters. Origins has one entry for each record; without any, all are taken for those of one interface.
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
		reported := records[i].reported()
		links[origin].Learn(&reported)
		exporters[origin.Exporter].Learn(&reported)
	}
	for i, origin := range origins {
		r := &records[i]
		marked := r.reported()
		links[origin].Mark(&marked, exporters[origin.Exporter])
		r.Bytes = marked.Bytes
		r.Unknown = marked.Unknown
		r.LengthSlack = marked.LengthSlack
	}
}

func (r *Record) reported() missingfields.Record {
	return missingfields.Record{
		Source: r.Source, Protocol: r.Protocol, TCPFlags: r.TCPFlags, SourcePort: r.SourcePort, DestinationPort: r.DestinationPort,
		Packets: r.Packets, Bytes: r.Bytes, Unknown: r.Unknown,
	}
}
