package webhook

import (
	"fmt"
	"strings"
	"unicode"

	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/traits"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/userinput"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// readAnalysis sets the detector's analysis in signal s: the attack signatures, the "inseparable"
// flag, the baseline rates and the explanation. If a signature or the flag is unreadable, the
// signal gets no rule, which would be wider than the detector intended.
func (r *signalBuilder) readAnalysis(s *pb.Signal) {
	skipped := len(r.warnings)
	for _, v := range r.evalFieldAsList(fieldSignatures) {
		switch v := v.(type) {
		case traits.Mapper:
			s.Signatures = append(s.Signatures, r.readSignature(v))
		case types.String:
			r.warnOnError(fieldSignatures, userinput.CheckSemicolons(string(v)))
			for _, match := range userinput.SplitMatches(string(v)) {
				if strings.TrimSpace(match) != "" {
					s.Signatures = append(s.Signatures, &pb.Signature{Match: match})
				}
			}
		default:
			r.warn(fieldSignatures, "it contains a "+v.Type().TypeName(), "send matches as strings or objects")
		}
	}
	s.Inseparable = r.readBool(fieldInseparable)
	r.widening = append(r.widening, r.warnings[skipped:]...)
	s.BaselineBitsPerSecond = r.readRate(fieldBaselineBits)
	s.BaselinePacketsPerSecond = r.readRate(fieldBaselinePackets)
	line := strings.Join(strings.FieldsFunc(r.readString(fieldExplanation), unicode.IsControl), " ")
	s.Explanation = attack.TruncateExplanation(line)
}

func (r *signalBuilder) readSignature(object traits.Mapper) *pb.Signature {
	out := &pb.Signature{}
	for it := object.Iterator(); it.HasNext() == types.True; {
		key := it.Next()
		value := object.Get(key)
		if value.Type() == types.NullType {
			continue
		}
		var err error
		switch text, _ := asText(value); fmt.Sprint(key.Value()) {
		case "match":
			out.Match = text
		case "attack_share":
			out.AttackShare, err = spelling.Share(text)
		case "legitimate_share":
			out.LegitimateShare = &wrapperspb.DoubleValue{}
			out.LegitimateShare.Value, err = spelling.Share(text)
		case "legitimate_bits_per_second":
			out.LegitimateBitsPerSecond, err = spelling.Measured(text, spelling.Bits)
		default:
			r.warn(fieldSignatures, fmt.Sprintf("unknown key %q", spelling.Short(fmt.Sprint(key.Value()))), "use match, attack_share, legitimate_share and legitimate_bits_per_second")
		}
		r.warnOnError(fieldSignatures, err)
	}
	return out
}
