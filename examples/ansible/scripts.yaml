# Run the scripts that imagegen has written, one member after another:
#
#   imagegen apply cluster.yaml
#   ansible-playbook --inventory hosts.yaml --extra-vars scripts=$PWD/out/demo/apply scripts.yaml
#
# The group `etcd` contains the members under their names in the spec. List the leader last;
# `imagegen status` shows it. Members without a folder in `scripts` are skipped.
- hosts: etcd
  serial: 1
  any_errors_fatal: true
  become: true
  gather_facts: false
  vars:
    # In memory, so that private keys do not reach the disk. Any user can write there.
    ansible_remote_tmp: /dev/shm
  tasks:
    - name: Check that there are scripts
      ansible.builtin.assert:
        that: groups.etcd | map('regex_replace', '^', scripts ~ '/') | select('directory') | list | length > 0
        fail_msg: "{{ scripts }} does not have a folder for any member of the group etcd"
        quiet: true
    - name: Run the script, and remove its folder
      when: (scripts ~ '/' ~ inventory_hostname) is directory
      block:
        - name: Create a folder
          ansible.builtin.tempfile: {state: directory, path: /run}
          register: folder
          changed_when: false
        - name: Copy the script and new keys
          ansible.builtin.copy:
            src: "{{ scripts }}/{{ inventory_hostname }}/"
            dest: "{{ folder.path }}/"
            mode: preserve
          no_log: true
          changed_when: false
        - name: Run the script
          ansible.builtin.command: {cmd: sh apply.sh, chdir: "{{ folder.path }}"}
          register: script
          changed_when: "script.stdout is search(': (installing|removed|replaced|restarting|set) ')"
        - name: Show its output, which includes its warnings
          ansible.builtin.debug: {var: script.stdout_lines}
      always:
        - name: Remove the folder
          ansible.builtin.file: {path: "{{ folder.path }}", state: absent}
          when: folder.path is defined
          changed_when: false
