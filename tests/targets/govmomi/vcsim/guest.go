package main

import (
	"crypto/ed25519"
	"fmt"
	"io"
	"log"
	"net"
	"strings"
	"time"

	"github.com/vmware/govmomi/simulator"
	"github.com/vmware/govmomi/vim25/types"
	"golang.org/x/crypto/ssh"
)

// serveGuest stands in for the guests of all running machines. They report the address 127.0.0.1,
// where an SSH server accepts any key, and prints commands instead of running them.
func serveGuest(model *simulator.Model) {
	go func() {
		for range time.Tick(time.Second) {
			changeRunning(model, reportAddress)
		}
	}()
	config := &ssh.ServerConfig{
		PublicKeyCallback: func(ssh.ConnMetadata, ssh.PublicKey) (*ssh.Permissions, error) {
			return nil, nil
		},
	}
	config.AddHostKey(must(ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, 32)))))
	listener := must(net.Listen("tcp", "127.0.0.1:22"))
	for {
		_, sessions, requests, err := ssh.NewServerConn(must(listener.Accept()), config)
		if err != nil {
			continue // Packer first tests whether the port is open
		}
		go ssh.DiscardRequests(requests)
		for session := range sessions {
			if strings.Contains(answer(session), "poweroff") {
				changeRunning(model, powerOff)
			}
		}
	}
}

// answer prints and returns the command of a session.
func answer(session ssh.NewChannel) string {
	channel, requests, err := session.Accept()
	if err != nil {
		return ""
	}
	defer channel.Close()
	for request := range requests {
		request.Reply(true, nil)
		if request.Type != "exec" {
			continue
		}
		command, status := string(request.Payload[4:]), byte(0)
		fmt.Println(command)
		if strings.HasPrefix(command, "scp ") {
			channel.Write(make([]byte, 1000)) // each zero confirms a step of the upload
			io.Copy(io.Discard, channel)
		} else if strings.HasPrefix(command, "test -d ") {
			status = 1
		}
		channel.SendRequest("exit-status", false, []byte{0, 0, 0, status})
		return command
	}
	return ""
}

func changeRunning(model *simulator.Model, change func(*simulator.VirtualMachine) []types.PropertyChange) {
	context := *model.Service.Context
	for _, entity := range model.Map().All("VirtualMachine") {
		machine := entity.(*simulator.VirtualMachine)
		context.WithLock(machine, func() {
			if machine.Runtime.PowerState == types.VirtualMachinePowerStatePoweredOn {
				context.Update(machine, change(machine))
			}
		})
	}
}

func reportAddress(machine *simulator.VirtualMachine) []types.PropertyChange {
	var nics []types.GuestNicInfo
	addresses := []types.NetIpConfigInfoIpAddress{{IpAddress: "127.0.0.1"}}
	for _, device := range machine.Config.Hardware.Device {
		if nic, ok := device.(types.BaseVirtualEthernetCard); ok {
			nics = append(nics, types.GuestNicInfo{
				MacAddress: nic.GetVirtualEthernetCard().MacAddress,
				IpConfig:   &types.NetIpConfigInfo{IpAddress: addresses},
			})
		}
	}
	return []types.PropertyChange{{Name: "guest.net", Val: nics}}
}

func powerOff(*simulator.VirtualMachine) []types.PropertyChange {
	off := types.VirtualMachinePowerStatePoweredOff
	return []types.PropertyChange{
		{Name: "runtime.powerState", Val: off},
		{Name: "summary.runtime.powerState", Val: off},
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
