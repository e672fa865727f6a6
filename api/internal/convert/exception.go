package convert

import (
	"cmp"
	"time"

	"github.com/tidegate/tidegate/policy"
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ExceptionLifetime reads how long a withdrawal's exception holds; 0 if it asks for none.
func (v *Violations) ExceptionLifetime(in *tidegatev1.WithdrawRequest) time.Duration {
	lifetime := v.Duration("legitimate_for", in.GetLegitimateFor(), false)
	if in.GetLegitimate() {
		return cmp.Or(lifetime, policy.DefaultExceptionLifetime)
	}
	if lifetime != 0 {
		v.Add("legitimate_for", "it is the lifetime of an exception, and none is asked for", "set legitimate, or leave it out")
	}
	return 0
}

// ExceptionProto converts an exception.
func ExceptionProto(x *policy.Exception) *tidegatev1.Exception {
	out := &tidegatev1.Exception{
		Id:       FormatID(x.Withdrawal.Mitigation),
		Customer: string(x.Customer),
		Targets:  PrefixText(x.Withdrawal.Targets),
		Expires:  TimeProto(x.Until),
		By:       string(x.By),
		Reason:   x.Reason,
		Vector:   string(x.Withdrawal.Vector),
	}
	for _, m := range x.Withdrawal.Matches {
		out.Matches = append(out.Matches, m.String())
	}
	return out
}
