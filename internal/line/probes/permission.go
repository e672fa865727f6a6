package probes

import (
	"fmt"
	"os"
)

// groupRangeFile holds the lowest and the highest group ID that may open ICMP sockets. It applies
// to both IPv4 and IPv6.
const groupRangeFile = "/proc/sys/net/ipv4/ping_group_range"

// groupRangeIncluding returns the narrowest value for ping_group_range that includes the given
// group ID and all currently permitted ones. It also reports whether that group is already
// permitted.
func groupRangeIncluding(group int) (text string, permitted bool) {
	data, _ := os.ReadFile(groupRangeFile) // An unreadable file is treated as permitting no group.
	var low, high int
	if _, err := fmt.Sscan(string(data), &low, &high); err != nil || low > high {
		return fmt.Sprint(group, group), false
	}
	return fmt.Sprint(min(low, group), max(high, group)), low <= group && group <= high
}

// pingGroupSysctlCommand returns the sysctl command that allows the given group to open ICMP
// sockets.
func pingGroupSysctlCommand(group int) string {
	text, _ := groupRangeIncluding(group)
	return fmt.Sprintf("sysctl -w net.ipv4.ping_group_range=%q", text)
}

// CheckPingGroup returns an error with the necessary sysctl command if the given group may not open
// ICMP sockets. A process with CAP_NET_RAW, such as one of root, can probe in spite of that.
func CheckPingGroup(group int) error {
	if _, permitted := groupRangeIncluding(group); permitted {
		return nil
	}
	return fmt.Errorf("net.ipv4.ping_group_range does not include group %d; allow it with: %s", group, pingGroupSysctlCommand(group))
}

// AllowPingGroup allows the group with the given ID to open ICMP sockets until the next reboot. It requires
// root privileges.
func AllowPingGroup(group int) error {
	text, permitted := groupRangeIncluding(group)
	if permitted {
		return nil
	}
	if err := os.WriteFile(groupRangeFile, []byte(text), 0); err != nil {
		return fmt.Errorf("cannot permit probes with %s: %w", pingGroupSysctlCommand(group), err)
	}
	return nil
}
