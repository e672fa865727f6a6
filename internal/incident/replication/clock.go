package replication

import (
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ShiftTimes adds the given offset to the times in a message from the leader, which converts them to
// the receiver's clock. Incidents are left unchanged, because they are records that all nodes store
// alike.
func ShiftTimes(r *pb.ShareTrafficRequest, by time.Duration) {
	if by != 0 {
		shiftMessage(r.ProtoReflect(), by)
	}
}

func shiftMessage(m protoreflect.Message, by time.Duration) {
	switch value := m.Interface().(type) {
	case *pb.Incident, *pb.HistoryEntry:
		return
	case *timestamppb.Timestamp:
		shifted := timestamppb.New(value.AsTime().Add(by))
		value.Seconds = shifted.GetSeconds()
		value.Nanos = shifted.GetNanos()
		return
	}
	for field, value := range m.Range {
		switch {
		case field.Message() == nil || field.IsMap(): // No map holds times.
		case field.IsList():
			for i := range value.List().Len() {
				shiftMessage(value.List().Get(i).Message(), by)
			}
		default:
			shiftMessage(value.Message(), by)
		}
	}
}
