package incident

import (
	"strings"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Full is shown in place of the status Checking for a circuit that is measured as full, and has not
// been full for long enough to page. It is not a status of the API.
const Full = "full"

// ShownStatus returns the status of an incident for display, which may be Full.
func ShownStatus(in *pb.Incident) string {
	if in.GetStatus() == Checking && in.GetCircuit().GetFull() {
		return Full
	}
	return in.GetStatus()
}

// advise sets the next action of an assessment: its code, and the text that introduces its command.
func advise(out *pb.Assessment, action, text, command string) {
	out.Action = action
	out.Advice = strings.TrimSpace(text + " " + command)
	out.Command = command
}

// ProviderRequest returns an assessment that only advises the request for a provider.
func ProviderRequest(upstream string) *pb.Assessment {
	out := &pb.Assessment{Upstream: upstream}
	adviseProviderRequest(out, upstream)
	return out
}
