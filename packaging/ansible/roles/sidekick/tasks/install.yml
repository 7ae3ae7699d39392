- name: Copy the package
  ansible.builtin.copy:
    src: "{{ sidekick_package }}"
    dest: /var/cache/sidekick-ansible{{ sidekick_package | splitext | last }}
    mode: "0644"
  register: sidekick_copy

# With --check, a new package is not there, and the task above has reported the change.
- name: Install the deb
  ansible.builtin.apt:
    deb: /var/cache/sidekick-ansible.deb
  when: sidekick_package.endswith('.deb') and not (ansible_check_mode and sidekick_copy is changed)
  register: sidekick_deb

- name: Install the rpm
  ansible.builtin.dnf:
    name: /var/cache/sidekick-ansible.rpm
    disable_gpg_check: true
  when: sidekick_package.endswith('.rpm') and not (ansible_check_mode and sidekick_copy is changed)
  register: sidekick_rpm

- name: Read the state of the cluster
  ansible.builtin.command: skcli --json cluster state
  when: not (ansible_check_mode and (sidekick_copy is changed or sidekick_deb is changed or sidekick_rpm is changed))
  register: sidekick_state
  check_mode: false
  changed_when: false
  # 4: this host is in no cluster yet.
  failed_when: sidekick_state.rc not in [0, 4]

- name: Compare the running program with the installed one
  ansible.builtin.shell: test "/proc/$(systemctl show --property MainPID --value sidekick)/exe" -ef /usr/bin/sknode
  when: sidekick_state.rc | default(1) == 0
  register: sidekick_program
  check_mode: false
  changed_when: false
  failed_when: sidekick_program.rc > 1

- name: Keep the results
  ansible.builtin.set_fact:
    sidekick_is_member: "{{ sidekick_state.rc | default(1) == 0 }}"
    sidekick_is_outdated: "{{ sidekick_program.rc | default(0) == 1 }}"
