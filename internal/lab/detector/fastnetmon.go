package detector

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
)

// FastNetMon configures FastNetMon Community 1.2.x (Debian package fastnetmon) as a lab detector.
// It captures packets at the given interfaces and reports attacks by running `tidegate signal
// fastnetmon`.
type FastNetMon struct {
	// Dir is the directory for the configuration, the log and the state of the notify script. Write
	// creates it if necessary.
	Dir string
	// Interfaces lists the interfaces on which FastNetMon captures packets.
	Interfaces []string
	// Inside lists the networks that FastNetMon monitors. It ignores other destinations.
	Inside []netip.Prefix
	// Threshold is the rate, in packets per second to one address, at which an attack starts.
	Threshold int
	// Program is the path of the tidegate binary. The notify script passes Servers and TLSDir to
	// it, to reach the cluster.
	Program string
	Servers []string
	TLSDir  string
}

// fastNetMonConfig is the format string for fastnetmon.conf. It selects the fastest possible
// detection: FastNetMon evaluates the last second of packets once a second. Features that listen on
// a port or write outside FastNetMon.Dir are disabled.
const fastNetMonConfig = `logging_level = info
disable_usage_report = on
enable_ban = on
enable_ban_ipv6 = on
process_incoming_traffic = on
# outgoing traffic is ignored: a victim's replies would flip the direction and the type of the attack
process_outgoing_traffic = off
# no averaging: the rate is that of the last second. Averaging would detect a small attack one second later
average_calculation_time = 0
speed_calculation_delay = 1
check_period = 1
# the script is called again once this many packets have been captured
ban_details_records_count = 20
ban_time = 5
unban_only_if_attack_finished = on
ban_for_pps = on
ban_for_bandwidth = off
ban_for_flows = off
threshold_pps = %[2]d
# connection tracking gives the first call the flows, and so the source port of an amplification attack
enable_connection_tracking = on
monitor_local_ip_addresses = off
mirror_afpacket = on
interfaces = %[3]s
networks_list_path = %[1]s/networks
white_list_path = %[1]s/nobody
notify_script_path = %[1]s/notify
pid_path = %[1]s/pid
cli_stats_file_path = %[1]s/stats
cli_stats_ipv6_file_path = %[1]s/stats6
enable_api = off
prometheus = off
`

// Write writes FastNetMon's configuration files and notify script. It returns the command line that
// runs FastNetMon in the foreground until SIGTERM.
func (f *FastNetMon) Write() ([]string, error) {
	dir, err := filepath.Abs(f.Dir)
	if err != nil {
		return nil, fmt.Errorf("cannot configure FastNetMon: %w", err)
	}
	incomplete := len(f.Interfaces) == 0 || len(f.Inside) == 0 || len(f.Servers) == 0
	unsafePath := strings.ContainsAny(dir+f.Program+f.TLSDir, "' \n")
	if incomplete || f.Threshold < 1 || unsafePath {
		return nil, errors.New("cannot configure FastNetMon: it needs interfaces, networks, a threshold of at least 1 and servers, and paths without spaces")
	}
	var networks strings.Builder
	for _, p := range f.Inside {
		fmt.Fprintln(&networks, p)
	}
	script := fmt.Sprintf("#!/bin/sh\nexec '%s' signal fastnetmon --state-dir '%s/attacks' --server '%s' --tls-dir '%s' --timeout 10s -o json \"$@\" >>'%[2]s/signals' 2>&1\n",
		f.Program, dir, strings.Join(f.Servers, ","), f.TLSDir)
	err = os.MkdirAll(filepath.Join(dir, "attacks"), 0o700)
	for _, file := range []struct {
		name, text string
		mode       os.FileMode
	}{
		{"fastnetmon.conf", fmt.Sprintf(fastNetMonConfig, dir, f.Threshold, strings.Join(f.Interfaces, ",")), 0o600},
		{"networks", networks.String(), 0o600},
		{"nobody", "", 0o600},
		{"notify", script, 0o700},
	} {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, file.name), []byte(file.text), file.mode))
	}
	if err != nil {
		return nil, fmt.Errorf("cannot configure FastNetMon: %w", err)
	}
	return []string{"fastnetmon", "--configuration_file", filepath.Join(dir, "fastnetmon.conf"), "--log_file", filepath.Join(dir, "log")}, nil
}
