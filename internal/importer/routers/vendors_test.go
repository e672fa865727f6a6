package routers

// The sample configurations below are formatted as the vendors' systems print them.

const junosText = `admin@pe1> show configuration | no-more
## Last commit: 2026-12-01 10:00:00 UTC by admin
version 23.4R2.13;
groups {
    re0 {
        system {
            host-name pe1-re0;
        }
    }
}
apply-groups re0;
system {
    host-name pe1;
    root-authentication {
        encrypted-password "$6$x"; ## SECRET-DATA
    }
}
interfaces {
    xe-0/0/0 {
        description "to p1";
        unit 0 {
            family inet {
                address 10.0.0.1/31;
            }
            family iso;
            family inet6 {
                address 2001:db8:0:1::/127;
                address fe80::1/64;
            }
        }
    }
    xe-0/0/1 {
        vlan-tagging;
        /* the customer pays for
           two lines */
        unit 100 {
            description "CUST: University A; 100M";
            vlan-id 100;
            family inet {
                address 198.51.100.1/30 {
                    vrrp-group 1 {
                        virtual-address 198.51.100.1;
                    }
                }
            }
            family inet6 {
                address 2001:db8:ffff::1/126;
            }
        }
        inactive: unit 200 {
            family inet {
                address 198.51.100.5/30;
            }
        }
    }
    lo0 {
        unit 0 {
            family inet {
                address 192.0.2.1/32;
            }
        }
    }
}
routing-options {
    rib inet6.0 {
        static {
            route 2001:db8:a::/48 next-hop 2001:db8:ffff::2;
        }
    }
    autonomous-system 64500;
}
protocols {
    bgp {
        group IBGP {
            type internal;
            neighbor 192.0.2.2;
        }
    }
    isis {
        interface xe-0/0/0.0 {
            point-to-point;
        }
        interface lo0.0 {
            passive;
        }
    }
}
routing-instances {
    INET {
        instance-type virtual-router;
        interface xe-0/0/1.100;
        routing-options {
            static {
                route 203.0.113.0/24 next-hop [ 198.51.100.2 198.51.100.6 ];
                route 0.0.0.0/0 discard;
            }
        }
        protocols {
            bgp {
                group CUSTOMERS {
                    type external;
                    neighbor 198.51.100.2 {
                        description "uni a";
                        peer-as 65010;
                    }
                }
            }
        }
    }
}

admin@pe1>
`

const xrText = `RP/0/RP0/CPU0:pe2#show running-config
Mon Dec 21 08:42:08.123 UTC
Building configuration...
!! IOS XR Configuration 7.9.2
!! Last configuration change at Mon Dec 14 08:42:08 2026 by admin
!
hostname pe2
interface MgmtEth0/RP0/CPU0/0
 vrf MGMT
 ipv4 address 192.0.2.130 255.255.255.192
!
interface Loopback0
 ipv4 address 192.0.2.2 255.255.255.255
!
interface HundredGigE0/0/0/0
 description to p1
 ipv4 address 10.0.0.3 255.255.255.254
!
interface GigabitEthernet0/0/0/1
!
interface GigabitEthernet0/0/0/1.100
 description University A, line 2
 ipv4 address 198.51.100.9 255.255.255.252
 ipv4 address 198.51.100.13 255.255.255.252 secondary
 ipv6 address 2001:db8:ffff::9/126
 encapsulation dot1q 100
!
interface GigabitEthernet0/0/0/1.200 l2transport
 encapsulation dot1q 200
!
interface preconfigure TenGigE0/0/0/9
 ipv4 address 198.51.100.17 255.255.255.252
 shutdown
!
route-policy PASS
  if destination in (203.0.113.0/24 le 32) then
    pass
  endif
end-policy
!
router static
 address-family ipv4 unicast
  203.0.113.0/24 198.51.100.10 description University A
  0.0.0.0/0 Null0
 !
 vrf INET
  address-family ipv4 unicast
   203.0.113.128/25 198.51.100.18
  !
 !
!
router isis 1
 interface Loopback0
  passive
 !
 interface HundredGigE0/0/0/0
  point-to-point
 !
!
router bgp 64500
 neighbor-group IBGP
  remote-as 64500
 !
 neighbor 192.0.2.1
  use neighbor-group IBGP
 !
 neighbor 198.51.100.10
  remote-as 65010
  description University A
 !
 vrf INET
  neighbor 198.51.100.18
   remote-as 1.0
  !
 !
!
end
`

const eosText = `! Command: show running-config
! device: pe3 (DCS-7280SR3, EOS-4.32.1F)
!
hostname pe3
!
interface Ethernet1
   description University A
   no switchport
   ip address 198.51.100.21/30
   ip address 198.51.100.25/30 secondary
!
interface Ethernet2
   switchport access vlan 100
!
interface Vlan100
   vrf INET
   ip address virtual 203.0.113.1/24
!
ip route 203.0.113.0/24 198.51.100.22 name uni-a
ip route vrf INET 203.0.113.0/25 Ethernet1 198.51.100.26
!
router bgp 64500
   neighbor CUSTOMERS peer group
   neighbor 198.51.100.22 peer group CUSTOMERS
   neighbor 198.51.100.22 remote-as 65010
   neighbor 198.51.100.22 description first
   !
   vrf INET
      neighbor 203.0.113.9 remote-as 65011
!
end
`

const frrText = `Building configuration...

Current configuration:
!
frr version 10.1
frr defaults traditional
hostname pe4
service integrated-vtysh-config
!
ip route 203.0.113.0/24 198.51.100.30
!
vrf RED
 ip route 203.0.113.0/25 198.51.100.34
exit-vrf
!
ip route 203.0.113.128/25 eth2 vrf RED
!
interface eth1
 description University A
 ip address 198.51.100.29/30
 ipv6 address 2001:db8:ffff::1d/126
exit
!
interface eth2 vrf RED
 ip address 198.51.100.33 peer 198.51.100.34/32
exit
!
interface eth3
 ip address 10.0.0.5/31
 ip router isis core
exit
!
router bgp 64500
 neighbor eth1 interface remote-as 65011
 neighbor 198.51.100.30 remote-as 65010
 neighbor 198.51.100.30 description University A
 !
 address-family ipv4 unicast
  neighbor 198.51.100.30 activate
 exit-address-family
exit
!
end
`

const srosText = `A:pe5# admin display-config
# TiMOS-C-22.10.R4 cpm/hops64 Nokia 7750 SR Copyright (c) 2000-2023 Nokia.
# Generated MON DEC 21 08:42:08 2026 UTC

exit all
configure
#--------------------------------------------------
echo "System Configuration"
#--------------------------------------------------
    system
        name "pe5"
    exit
#--------------------------------------------------
echo "Router (Network Side) Configuration"
#--------------------------------------------------
    router Base
        interface "to-p1"
            address 10.0.0.7/31
            port 1/1/1
            no shutdown
        exit
        interface "system"
            address 192.0.2.5/32
            no shutdown
        exit
        autonomous-system 64500
#--------------------------------------------------
echo "ISIS Configuration"
#--------------------------------------------------
        isis 0
            interface "system"
                passive
            exit
            interface "to-p1"
                interface-type point-to-point
            exit
        exit
        static-route-entry 203.0.113.0/24
            next-hop 198.51.100.38
                no shutdown
            exit
        exit
    exit
#--------------------------------------------------
echo "Service Configuration"
#--------------------------------------------------
    service
        customer 10 name "10" create
            description "University A"
        exit
        ies 100 name "100" customer 10 create
            description "Internet"
            interface "cust-a" create
                description "line 1"
                address 198.51.100.37/30
                secondary 198.51.100.41/30
                sap 1/1/3:100 create
                exit
                ipv6
                    address 2001:db8:ffff::25/126
                exit
            exit
            no shutdown
        exit
        vprn 200 name "200" customer 1 create
            interface "cust-b" create
                address 198.51.100.45/30
            exit
            static-route-entry 203.0.113.128/25
                next-hop 198.51.100.46
                    no shutdown
                exit
            exit
            bgp
                group "all"
                    neighbor 198.51.100.46
                        peer-as 65011
                    exit
                exit
            exit
        exit
    exit
    router Base
        bgp
            group "customers"
                neighbor 198.51.100.38
                    description "University A"
                    peer-as 65010
                exit
            exit
        exit
    exit

exit all

# Finished MON DEC 21 08:42:09 2026 UTC
`

const srosMDText = `[/]
A:admin@pe6# admin show configuration
# TiMOS-C-23.10.R1 cpm/hops64 Nokia 7750 SR Copyright (c) 2000-2023 Nokia.
# Configuration format version 23.10 revision 0

configure {
    router "Base" {
        autonomous-system 64500
        interface "system" {
            ipv4 {
                primary {
                    address 192.0.2.6
                    prefix-length 32
                }
            }
        }
        interface "to-p1" {
            port 1/1/c1/1
            ipv4 {
                primary {
                    address 10.0.0.9
                    prefix-length 31
                }
            }
        }
        bgp {
            group "customers" {
                peer-as 65010
            }
            neighbor "198.51.100.50" {
                description "University A"
                group "customers"
            }
        }
        isis 0 {
            interface "system" {
                passive true
            }
            interface "to-p1" {
                interface-type point-to-point
            }
        }
        static-routes {
            route 203.0.113.0/24 route-type unicast {
                next-hop "198.51.100.50" {
                    admin-state enable
                    description "uni-a"
                }
            }
        }
    }
    service {
        customer "10" {
            description "University A"
        }
        ies "internet" {
            admin-state enable
            customer "10"
            interface "cust-a" {
                description "line 1"
                ipv4 {
                    primary {
                        address 198.51.100.49
                        prefix-length 30
                    }
                    secondary 198.51.100.53 {
                        prefix-length 30
                    }
                }
                sap 1/1/c2/1:100 {
                }
                ipv6 {
                    address 2001:db8:ffff::31 {
                        prefix-length 126
                        duplicate-address-detection false
                    }
                }
            }
        }
    }
    system {
        name "pe6"
    }
}

# Finished 2026-12-21T08:42:09.0Z
`

const linuxText = `pe7
# This file describes the network interfaces
auto lo
iface lo inet loopback

auto swp1
iface swp1 inet static
    address 198.51.100.57
    netmask 255.255.255.252
    alias University A
iface swp1 inet6 static
    address 2001:db8:ffff::39/126

auto swp2
iface swp2
    address 198.51.100.61/30
    vrf INET
frr version 10.1
hostname pe7
router bgp 64500
 neighbor 198.51.100.58 remote-as 65010
`

const groupsText = `set version 23.4R2.13
set system host-name pe8
set groups CUST interfaces xe-0/0/1 unit 0 family inet address 198.51.100.65/31
set apply-groups CUST
set groups CUST interfaces <ge-*> unit 0 family inet address 198.51.100.69/30

# TiMOS-C-23.10.R1 cpm/hops64 Nokia 7750 SR Copyright (c) 2000-2023 Nokia.
/configure system name "pe9"
/configure groups group "CUST" router "Base" interface "cust-a" ipv4 primary address 198.51.100.67
/configure groups group "CUST" router "Base" interface "cust-a" ipv4 primary prefix-length 31
/configure router "Base" apply-groups ["CUST"]
`
