package incident

import (
	"strings"

	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// FalseAlarmMark returns the incident's mark if it is marked as not an attack, and otherwise nil.
func FalseAlarmMark(in *pb.Incident) *pb.IncidentMark {
	if !in.GetMark().GetNotAnAttack() {
		return nil
	}
	return in.GetMark()
}

// DescribeMark returns a sentence that says who marked an incident as a false alarm, when and why.
// It returns "" if the mark is nil or was removed.
func DescribeMark(mark *pb.IncidentMark) string {
	if !mark.GetNotAnAttack() {
		return ""
	}
	text := "Marked as a false alarm"
	if by := mark.GetBy(); by != "" { // Customers are not told who set the mark, or why.
		text += " by " + record.Principal(by).Who()
	}
	if at := mark.GetAt(); at != nil {
		text += at.AsTime().Format(" on 2006-01-02 at 15:04 UTC")
	}
	if why := mark.GetReason(); why != "" {
		text += ": " + why
	}
	return strings.TrimSuffix(text, ".") + "."
}
