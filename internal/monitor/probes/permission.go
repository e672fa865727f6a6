package probes

import (
	"fmt"
	"os"
)

// groupRangeFile has the lowest and the highest group that may open ICMP sockets, of both families.
const groupRangeFile = "/proc/sys/net/ipv4/ping_group_range"

// groupRange returns the narrowest range with a group and all that are permitted now, and whether the group is among those.
func groupRange(group int) (text string, permitted bool) {
	data, _ := os.ReadFile(groupRangeFile) // then nobody is permitted
	var low, high int
	if _, err := fmt.Sscan(string(data), &low, &high); err != nil || low > high {
		return fmt.Sprint(group, group), false
	}
	return fmt.Sprint(min(low, group), max(high, group)), low <= group && group <= high
}

// permitCommand returns the command that lets a group open ICMP sockets.
func permitCommand(group int) string {
	text, _ := groupRange(group)
	return fmt.Sprintf("sysctl -w net.ipv4.ping_group_range=%q", text)
}

// Permit lets a group open ICMP sockets until the next boot. It needs root.
func Permit(group int) error {
	text, permitted := groupRange(group)
	if permitted {
		return nil
	}
	if err := os.WriteFile(groupRangeFile, []byte(text), 0); err != nil {
		return fmt.Errorf("cannot permit probes with %s: %w", permitCommand(group), err)
	}
	return nil
}
