package convert

import (
	"strconv"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// setApprovalFields copies the approval and break-glass state of a mitigation to its API message.
func setApprovalFields(out *pb.Mitigation, m *record.Mitigation) {
	out.Awaits = pendingApprovalProto(m)
	out.ApprovedBy, out.ApprovedAt = string(m.ApprovedBy), TimeProto(m.ApprovedAt)
	out.BreakGlass, out.BreakGlassUntil = m.BreakGlass(), TimeProto(m.BreakGlassUntil)
	out.Capped = m.Capped.Text
}

// parseApprovalLimits converts the approval, break-glass and canary settings of a Safeguards
// document from their API form, and stores them in the argument out.
func parseApprovalLimits(v *Violations, out *inventory.Safeguards, in *pb.Safeguards) {
	if in.ApprovalAddresses != nil {
		out.ApprovalAddresses = int(in.GetApprovalAddresses())
	}
	if in.ApprovalWithdrawals != nil {
		out.ApprovalWithdrawals = int(in.GetApprovalWithdrawals())
	}
	if in.ApprovalRemovals != nil {
		out.ApprovalRemovals = int(in.GetApprovalRemovals())
		if out.ApprovalRemovals == 0 {
			v.Add("approval_removals", "0 is not a valid limit", "write at least 1, or omit it for the default of 100")
		}
	}
	if in.GetApprovalTimeout() != nil {
		out.ApprovalTimeout = v.ParseDuration("approval_timeout", in.GetApprovalTimeout(), false)
	}
	if in.GetBreakGlassLifetime() != nil {
		out.BreakGlassLifetime = v.ParseDuration("break_glass_lifetime", in.GetBreakGlassLifetime(), false)
	}
	if in.GetCanaryTime() != nil {
		// Store the default as zero, so that older nodes that do not know the field can still read
		// the safeguards.
		if t := v.ParseDuration("canary_time", in.GetCanaryTime(), false); t != new(inventory.Safeguards).CanaryFor() {
			out.CanaryTime = t
		}
	}
	out.CanaryRouter = in.GetCanaryRouter()
}

// approvalIDText returns the ID under which a verdict's request is approved, such as A3 or M17. It
// returns "" if the verdict involves no approval.
func approvalIDText(v record.Verdict) string {
	switch {
	case v.Approval != 0:
		return FormatApproval(v.Approval)
	case v.Kind == record.AwaitsApproval:
		return FormatID(v.Mitigation)
	}
	return ""
}

// pendingApprovalProto converts the request of m that awaits approval. It returns nil if there is none, or
// if m has ended.
func pendingApprovalProto(m *record.Mitigation) *pb.Awaiting {
	if m.Awaits.Kind == "" || m.Phase == record.Over {
		return nil
	}
	return &pb.Awaiting{
		Kind: string(m.Awaits.Kind), What: m.Asked(), Why: display.RoundRates(m.Awaits.Why.Text), By: string(m.Awaits.By),
		At: TimeProto(m.Awaits.At), Until: TimeProto(m.Awaits.Until),
	}
}

// FormatApproval formats an approval ID, such as A3. It returns "" for 0.
func FormatApproval(id record.ApprovalID) string {
	if id == 0 {
		return ""
	}
	return "A" + strconv.FormatUint(uint64(id), 10)
}
