package enforcer

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"unsafe"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// offloadOf returns the combined receive offload settings of devices.
func (all linkList) offloadOf(devices linkList) (offload, error) {
	const usualMaxSize = 1 << 16 // GRO_LEGACY_MAX_SIZE
	var o offload
	var commands []string
	for _, device := range devices {
		if all.isPassThrough(device) {
			continue
		}
		attrs := device.Attrs()
		on, err := activeFeatures(attrs.Name)
		if err != nil {
			return offload{}, fmt.Errorf("cannot read the offloads of %q: %w", attrs.Name, err)
		}
		options := ""
		for _, feature := range []struct{ name, option string }{{"rx-gro", "gro"}, {"rx-lro", "lro"}, {"rx-gro-hw", "rx-gro-hw"}} {
			if on[feature.name] {
				options += " " + feature.option + " off"
			}
		}
		if options != "" {
			commands = append(commands, "ethtool -K "+attrs.Name+options)
			o.udp = o.udp || on["rx-gro-list"] || on["rx-udp-gro-forwarding"]
			o.bigTCP = o.bigTCP || max(attrs.GROMaxSize, attrs.GROIPv4MaxSize) > usualMaxSize
		}
	}
	o.disableCommand = strings.Join(commands, " && ")
	return o, nil
}

// isPassThrough reports whether device receives its packets from other devices. Such a device does
// not merge packets, whatever its own feature flags are.
func (all linkList) isPassThrough(device netlink.Link) bool {
	hasPorts := slices.Contains([]string{"bridge", "bond", "team", "vrf"}, device.Type())
	return hasPorts || slices.ContainsFunc(all, func(parent netlink.Link) bool { return isSubinterface(device, parent) })
}

// activeFeatures returns the state of each feature that `ethtool -k` lists for device, keyed by the
// kernel's feature name. The buffer layouts are defined in linux/ethtool.h.
func activeFeatures(device string) (map[string]bool, error) {
	const (
		maxBlocks    = 16 // 32 features each; Linux uses 2
		blockWords   = 4  // available, requested, active, never_changed
		firstActive  = 4  // word index of the first active mask
		featureNames = 4  // ETH_SS_FEATURES
		nameLength   = 32 // ETH_GSTRING_LEN
		namesHeader  = 12 // cmd, string_set, len
	)
	order := binary.NativeEndian
	blocks, err := ethtool(device, unix.ETHTOOL_GFEATURES, maxBlocks, 4*(2+maxBlocks*blockWords))
	if err != nil {
		return nil, err
	}
	names, err := ethtool(device, unix.ETHTOOL_GSTRINGS, featureNames, namesHeader+maxBlocks*32*nameLength)
	if err != nil {
		return nil, err
	}
	on := map[string]bool{}
	for i := range int(order.Uint32(names[8:])) {
		active := order.Uint32(blocks[4*(firstActive+i/32*blockWords):])
		name := unix.ByteSliceToString(names[namesHeader+i*nameLength:][:nameLength])
		on[name] = active&(1<<(i%32)) != 0
	}
	return on, nil
}

// ethtool sends a SIOCETHTOOL ioctl to the device. The request is a buffer of the given size in
// bytes, which begins with the command and its argument. It returns the buffer as filled in by the
// kernel.
func ethtool(device string, command, argument uint32, size int) ([]byte, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd) //nolint:errcheck // nothing was written to it
	buffer := make([]byte, size)
	binary.NativeEndian.PutUint32(buffer, command)
	binary.NativeEndian.PutUint32(buffer[4:], argument)
	request := struct {
		name [unix.IFNAMSIZ]byte
		data *byte
		_    [16]byte // the rest of struct ifreq
	}{data: &buffer[0]}
	copy(request.name[:], device)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.SIOCETHTOOL, uintptr(unsafe.Pointer(&request))); errno != 0 {
		return nil, errno
	}
	return buffer, nil
}
